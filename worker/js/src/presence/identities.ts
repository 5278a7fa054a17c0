// The user of each socket. A node learns it after the socket's ADMIT, and the next worker from the saved state.

import type { Socket } from "socket.io";
import { admittedConnection } from "../engine/connection.js";
import { messageOf, StarlingError } from "../errors.js";
import { frames } from "../wire/outbound.js";

const USER_BYTES_MAX = 256;
const INFO_BYTES_MAX = 1024;

/** A socket without an identity was never named. After a sign-out its user is empty. */
export interface Identity {
  readonly user: string;
  /** JSON text, or empty. */
  readonly info: string;
}

const CLEARED: Identity = { user: "", info: "" };

/** Throws for what a node would refuse by ending the link. No message shows a value, which may be personal. */
export function checkedIdentity(user: unknown, info: unknown): Identity {
  if (user === null) return CLEARED;
  if (typeof user !== "string")
    throw new TypeError(
      `a user must be a string, but its type is ${typeof user}: pass String(id), or null to clear it`,
    );
  if (user === "" || Buffer.byteLength(user) > USER_BYTES_MAX)
    throw new StarlingError("invalid_argument", `a user must have 1 to ${USER_BYTES_MAX} bytes in UTF-8`);
  if (/[\p{Cc}\p{Cs}]/u.test(user))
    throw new StarlingError("invalid_argument", "a user must have no control characters or lone surrogates");
  return { user, info: info === undefined || info === null ? "" : encodeInfo(info) };
}

function encodeInfo(info: unknown): string {
  let text: string | undefined;
  try {
    text = JSON.stringify(info);
  } catch (cause) {
    throw new TypeError(`info must be JSON: ${messageOf(cause)}`, { cause });
  }
  if (text === undefined) throw new TypeError(`info must be JSON, but its type is ${typeof info}`);
  const bytes = Buffer.byteLength(text);
  if (bytes <= INFO_BYTES_MAX) return text;
  throw new StarlingError("invalid_argument", `info may have ${INFO_BYTES_MAX} bytes as JSON, but has ${bytes}`);
}

export class Identities {
  readonly #identities = new WeakMap<Socket, Identity>();

  of(socket: Socket): Identity | undefined {
    return this.#identities.get(socket);
  }

  /** Returns whether the identity has changed. */
  set(socket: Socket, identity: Identity): boolean {
    const previous = this.of(socket);
    this.#identities.set(socket, identity);
    return previous?.user !== identity.user || previous.info !== identity.info;
  }

  /** Sends the identity, if there is one and the node has the socket. */
  send(socket: Socket): void {
    const identity = this.of(socket);
    if (!identity) return;
    const connection = admittedConnection(socket);
    if (!connection) return;
    connection.link.sendChange(frames.identify(connection.conn, socket.nsp.name, identity.user, identity.info));
  }
}
