// Warns about the properties that an application puts on a resumable socket, because only `socket.data` moves.
//
// The next worker's middleware normally sets again what this one's has set. Such a property is reported only if other
// code changes it, or if the next worker finds it missing.

import { createHash } from "node:crypto";
import { inspect, type InspectOptions } from "node:util";
import type { Socket } from "socket.io";
import { type Report, StarlingError } from "../errors.js";
import { LATE_PROPERTIES } from "../hosts/socket_io.js";

/** NestJS adds `getPattern` for each message. */
const LATE_MEMBERS = [...LATE_PROPERTIES, "getPattern"];
/** An application may derive the names from its clients' input. */
const REPORTED_MAX = 100;
/** Shallow, because a value may refer to the socket, the server or a database client. */
const SHALLOW: InspectOptions = { depth: 1, customInspect: false, showProxy: true, breakLength: Infinity };

type Bag = Record<string, unknown>;

export class Properties {
  readonly #report: Report;
  /** The members of socket.io itself, and the names that have been reported. */
  readonly #ignored = new Set(LATE_MEMBERS);
  readonly #ofMiddleware = new WeakMap<Socket, Map<string, { value: unknown; digest: string }>>();
  #hasMembers = false;
  #reported = 0;

  constructor(report: Report) {
    this.#report = report;
  }

  /** Called before the application has seen the socket. */
  created(socket: Socket): void {
    if (!this.#hasMembers) for (const name of Object.keys(socket)) this.#ignored.add(name);
    this.#hasMembers = true;
  }

  /** Called after the middleware. `expected` names what the previous worker's middleware had set. */
  admitted(socket: Socket, expected: readonly string[] = []): void {
    for (const name of expected) if (!(name in socket)) this.#warn(name);
    const found = this.#added(socket).map(([name, value]) => [name, { value, digest: digestOf(value) }] as const);
    if (found.length > 0) this.#ofMiddleware.set(socket, new Map(found));
  }

  /** The names of what the middleware has set. */
  ofMiddleware(socket: Socket): string[] | undefined {
    const found = this.#ofMiddleware.get(socket);
    return found && [...found.keys()];
  }

  /** With `thoroughly`, it also looks for changes inside the values that middleware has set, which is slow. */
  check(socket: Socket, thoroughly: boolean): void {
    for (const [name, value] of this.#added(socket)) {
      const first = this.#ofMiddleware.get(socket)?.get(name);
      if (!first || !Object.is(first.value, value) || (thoroughly && first.digest !== digestOf(value)))
        this.#warn(name);
    }
  }

  /** A method that the application has wrapped holds no state of its own. */
  #added(socket: Socket): [string, unknown][] {
    const isAdded = (name: string) => !this.#ignored.has(name) && !(name in (Object.getPrototypeOf(socket) as Bag));
    return Object.keys(socket)
      .filter(isAdded)
      .map((name) => [name, Object.getOwnPropertyDescriptor(socket, name)?.value]);
  }

  #warn(name: string): void {
    if (this.#ignored.has(name) || this.#reported === REPORTED_MAX) return;
    this.#ignored.add(name);
    this.#reported++;
    const remedy = "keep it in socket.data, set it again when socket.recovered is set, or do without resume";
    this.#report(new StarlingError("data_not_saved", `socket.${name} will not move to another worker: ${remedy}`));
  }
}

function digestOf(value: unknown): string {
  if (typeof value !== "object" || value === null) return "";
  return createHash("sha256").update(inspect(value, SHALLOW)).digest("base64");
}
