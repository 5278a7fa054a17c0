// Finds the properties that an application has put on a socket, and that are lost when it moves to another worker.
//
// Only `socket.data` moves. The next worker's middleware and `connection` handlers normally set the rest again. A value
// that they set, such as a timer, may differ on that worker. A value that other code has set or changed must be equal.

import { hash } from "node:crypto";
import { inspect, type InspectOptions } from "node:util";
import type { Socket } from "socket.io";
import { type Report, StarlingError } from "../errors.js";
import { LATE_PROPERTIES } from "../hosts/socket_io.js";
import type { State } from "./state.js";

/** NestJS adds `getPattern` for each message. */
const LATE_MEMBERS = [...LATE_PROPERTIES, "getPattern"];
/** An application may derive the names from its clients' input. */
const REPORTED_MAX = 100;
/** Shallow, because a value may refer to the socket, the server or a database client. */
const SHALLOW: InspectOptions = { depth: 1, customInspect: false, showProxy: true, breakLength: Infinity };

export type SavedProperties = Pick<State, "properties" | "changed">;

interface Entry {
  /** A digest of each property's value, as it was right after the `connection` event. */
  readonly first: ReadonlyMap<string, string>;
  /** The properties' values when the state was last saved. */
  saved: ReadonlyMap<string, unknown>;
}

export class Properties {
  readonly #report: Report;
  /** The names of the properties that socket.io itself puts on a socket. */
  readonly #members = new Set(LATE_MEMBERS);
  readonly #entries = new WeakMap<Socket, Entry>();
  readonly #reported = new Set<string>();
  #hasMembers = false;

  constructor(report: Report) {
    this.#report = report;
  }

  /** Called before the application has seen the socket. */
  created(socket: Socket): void {
    if (!this.#hasMembers) for (const name of Object.keys(socket)) this.#members.add(name);
    this.#hasMembers = true;
  }

  /**
   * Records the application's properties on a socket after the `connection` event, to detect later changes. A property
   * that had changed on the socket's previous worker still counts as changed.
   */
  connected(socket: Socket, { changed = {} }: SavedProperties = {}): void {
    const saved = this.#added(socket);
    const first = [...saved].flatMap(([name, value]) => (Object.hasOwn(changed, name) ? [] : [[name, digestOf(value)] as const]));
    if (saved.size > 0) this.#entries.set(socket, { first: new Map(first), saved });
  }

  /** Returns the properties' names, and the digests of the changed ones, for the socket's saved state. */
  describe(socket: Socket): SavedProperties {
    const [saved, first = new Map<string, string>()] = [this.#added(socket), this.#entries.get(socket)?.first];
    if (saved.size === 0) return {};
    this.#entries.set(socket, { first, saved });
    const digests = [...saved].map(([name, value]) => [name, digestOf(value)] as const);
    const changed = digests.filter(([name, digest]) => first.get(name) !== digest);
    return { properties: [...saved.keys()], changed: changed.length > 0 ? Object.fromEntries(changed) : undefined };
  }

  /**
   * Whether the application has assigned a property of the socket since the last `describe`. Changes inside a
   * property's value are ignored, because they cost more to find.
   */
  hasAssignment(socket: Socket): boolean {
    const saved = this.#entries.get(socket)?.saved;
    return [...this.#added(socket)].some(([name, value]) => !saved?.has(name) || !Object.is(saved.get(name), value));
  }

  /** Whether a resumed socket has the properties that it had on the previous worker. Warns once for each lost name. */
  areRestored(socket: Socket, { properties = [], changed = {} }: SavedProperties): boolean {
    const added = this.#added(socket);
    const differs = (name: string) => Object.hasOwn(changed, name) && changed[name] !== digestOf(added.get(name));
    const lost = properties.filter((name) => !(name in socket) || differs(name));
    for (const name of lost) this.#warn(name);
    return lost.length === 0;
  }

  /** A method that the application has wrapped holds no state of its own. */
  #added(socket: Socket): Map<string, unknown> {
    const isAdded = (name: string) => !this.#members.has(name) && !(name in (Object.getPrototypeOf(socket) as object));
    const names = Object.keys(socket).filter(isAdded);
    return new Map(names.map((name) => [name, Object.getOwnPropertyDescriptor(socket, name)?.value]));
  }

  #warn(name: string): void {
    if (this.#reported.has(name) || this.#reported.size === REPORTED_MAX) return;
    this.#reported.add(name);
    const remedy = "keep it in socket.data, or set it again in middleware or on connection";
    this.#report(new StarlingError("data_not_saved", `socket.${name} does not move, so its clients reconnect: ${remedy}`));
  }
}

function digestOf(value: unknown): string {
  return hash("sha256", inspect(value, SHALLOW), "base64");
}
