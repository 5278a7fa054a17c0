// Carries a client's address through the node when its requests are relayed from a listener of the application.
//
// The node sees such a client at 127.0.0.1, and may pass it to any worker, so a signed header states the real caller.
//
// Invariant: a handshake with that header gets the caller in it, or is refused. The application never sees the header.

import { createHmac, timingSafeEqual } from "node:crypto";
import type { IncomingMessage } from "node:http";
import type { Handshake } from "../wire/inbound.js";

export const CALLER_HEADER = "starling-caller";
/** Without a worker key, only the processes of one command share a secret. */
const KEY = process.env.STARLING_KEY || process.env.STARLING_RUN;

type Caller = Pick<Handshake, "address" | "secure" | "ends">;

function signed(text: string): string {
  return `${text}.${createHmac("sha256", KEY!).update(`${CALLER_HEADER} ${text}`).digest("base64url")}`;
}

/** The value of the header. */
export function describeCaller({ socket }: IncomingMessage): string {
  const { remoteAddress = "", remotePort = 0, localAddress = "", localPort = 0 } = socket;
  const ends = { port: remotePort, local_address: localAddress, local_port: localPort };
  const secure = "encrypted" in socket && socket.encrypted === true;
  const caller: Caller = { address: remoteAddress, secure, ends };
  return signed(Buffer.from(JSON.stringify(caller)).toString("base64url"));
}

/** Gives a relayed handshake its real caller. Returns false if the header is not from a process of this application. */
export function restoreCaller(handshake: Handshake): boolean {
  const value = handshake.headers.find(([name]) => name === CALLER_HEADER)?.[1];
  if (value === undefined) return true;
  if (!KEY) return false;
  const [text = ""] = value.split(".");
  const [given, expected] = [Buffer.from(value), Buffer.from(signed(text))];
  if (given.length !== expected.length || !timingSafeEqual(given, expected)) return false;
  const caller = JSON.parse(Buffer.from(text, "base64url").toString()) as Caller;
  const headers = handshake.headers.filter(([name]) => name !== CALLER_HEADER);
  Object.assign(handshake, caller, { headers, isRelayed: true });
  return true;
}
