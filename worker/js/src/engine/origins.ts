// Handles CORS under `starling start` when the node cannot leave it to the application. That is so if the operator has
// set `allowed_origins`, or if the node forwards no ordinary HTTP requests to the application.

import type { ServerOptions } from "socket.io";
import type { Handshake } from "../wire/inbound.js";
import type { Headers } from "../wire/outbound.js";
import type { Verdict } from "./handshake.js";

/** The origins for the node's list. Undefined if a function or a regular expression decides. */
export function listedOrigins(cors: NonNullable<ServerOptions["cors"]>): string[] | undefined {
  if (typeof cors === "function") return undefined;
  const origins = [{ origin: "*", ...cors }.origin || []].flat().map((origin) => (origin === true ? "*" : origin));
  // The node would read "https://*.example.com" as a pattern, which the application does not.
  const isLiteral = (origin: string) => origin === "*" || !origin.includes("*");
  return origins.every((origin) => typeof origin === "string") ? origins.filter(isLiteral) : undefined;
}

/** Without such a list, refuses each polling handshake whose response a browser would have hidden from its page. */
export function checkOrigin({ cors }: Partial<ServerOptions>, verdict: Verdict, handshake: Handshake): Verdict {
  if (handshake.cors || !verdict.accepted || !cors || listedOrigins(cors)) return verdict;
  const [origin, host, upgrade] = ["origin", "host", "upgrade"].map((name) => valueOf(handshake.headers, name));
  const allowed = valueOf(verdict.headers, "access-control-allow-origin");
  if (!origin || upgrade || allowed === "*" || allowed === origin || origin.endsWith(`://${host}`)) return verdict;
  const body = "the application's cors option does not allow this origin";
  return { accepted: false, status: 403, headers: [], body };
}

function valueOf(headers: Headers, wanted: string): string | undefined {
  return headers.find(([name]) => name.toLowerCase() === wanted)?.[1];
}
