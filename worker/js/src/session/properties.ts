// Finds the properties that an application has put on a socket, and that are lost when it moves to another worker.
//
// Only `socket.data` moves. The next worker's middleware and `connection` handlers normally set the rest again. A value
// that they set, such as a timer, may differ on that worker. A value that other code has set or changed must be equal.

import { hash } from "node:crypto";
import { inspect, type InspectOptions, types } from "node:util";
import type { Socket } from "socket.io";
import { type Report, StarlingError } from "../errors.js";
import type { OwnProperties } from "./own_properties.js";
import type { State } from "./state.js";

/** An application may derive the names from its clients' input. */
const REPORTED_MAX = 100;
/** Shallow, because a value may refer to the socket, the server or a database client. */
const SHALLOW: InspectOptions = { depth: 1, customInspect: false, showProxy: true, breakLength: Infinity };

export type SavedProperties = Pick<State, "properties" | "changed">;

interface Entry {
  /** A digest of each property's value, as it was right after the `connection` event. */
  readonly first: ReadonlyMap<string, string>;
  /** The result of `snapshotOf` when the state was last saved. */
  readonly saved: readonly unknown[];
  /** Whether that state lists a changed property. */
  readonly hasChange?: boolean;
}

export class Properties {
  readonly #report: Report;
  readonly #own: OwnProperties;
  readonly #entries = new WeakMap<Socket, Entry>();
  readonly #reported = new Set<string>();

  constructor(own: OwnProperties, report: Report) {
    this.#own = own;
    this.#report = report;
  }

  /**
   * Records the application's properties on a socket after the `connection` event, to detect later changes. A property
   * that had changed on the socket's previous worker still counts as changed.
   */
  connected(socket: Socket, { changed = {} }: SavedProperties = {}): void {
    const added = this.#own.of(socket);
    const first = [...added].flatMap(([name, value]) => (Object.hasOwn(changed, name) ? [] : [[name, digestOf(value)] as const]));
    if (added.size > 0) this.#entries.set(socket, { first: new Map(first), saved: snapshotOf(added) });
  }

  /** Returns the properties' names, and the digests of the changed ones, for the socket's saved state. */
  describe(socket: Socket): SavedProperties {
    const [added, first = new Map<string, string>()] = [this.#own.of(socket), this.#entries.get(socket)?.first];
    if (added.size === 0) return {};
    const digests = [...added].map(([name, value]) => [name, digestOf(value)] as const);
    const changed = digests.filter(([name, digest]) => first.get(name) !== digest);
    this.#entries.set(socket, { first, saved: snapshotOf(added), hasChange: changed.length > 0 });
    return { properties: [...added.keys()], changed: changed.length > 0 ? Object.fromEntries(changed) : undefined };
  }

  /**
   * Whether the application has assigned a property of the socket, or a field of a plain object there, since the last
   * `describe`. Other changes are ignored, because they cost more to find.
   */
  hasAssignment(socket: Socket): boolean {
    const [now, saved = []] = [snapshotOf(this.#own.of(socket)), this.#entries.get(socket)?.saved];
    return now.length > 0 && (now.length !== saved.length || now.some((value, at) => !Object.is(value, saved[at])));
  }

  /** As `hasAssignment`, but false if the last `describe` has already listed a changed property. */
  hasFirstAssignment(socket: Socket): boolean {
    return !this.#entries.get(socket)?.hasChange && this.hasAssignment(socket);
  }

  /** Whether a resumed socket has the properties that it had on the previous worker. Warns once for each lost name. */
  areRestored(socket: Socket, { properties = [], changed = {} }: SavedProperties): boolean {
    const added = this.#own.of(socket);
    const differs = (name: string) => Object.hasOwn(changed, name) && changed[name] !== digestOf(added.get(name));
    const lost = properties.filter((name) => !(name in socket) || differs(name));
    for (const name of lost) this.#warn(name);
    return lost.length === 0;
  }

  #warn(name: string): void {
    if (this.#reported.has(name) || this.#reported.size === REPORTED_MAX) return;
    this.#reported.add(name);
    const remedy = "keep it in socket.data, or set it again in middleware or on connection";
    this.#report(new StarlingError("data_not_saved", `socket.${name} does not move, so its clients reconnect: ${remedy}`));
  }
}

/** The names and values of properties, each followed by the values of its fields if it is a plain object. */
function snapshotOf(properties: ReadonlyMap<string, unknown>): unknown[] {
  return [...properties].flatMap(([name, value]) => [name, value, ...fieldsOf(value)]);
}

/** Runs none of the application's getters or proxies. */
function fieldsOf(value: unknown): unknown[] {
  if (typeof value !== "object" || value === null || types.isProxy(value)) return [];
  if ((Object.getPrototypeOf(value) ?? Object.prototype) !== Object.prototype) return [];
  return Object.keys(value).map((name): unknown => Object.getOwnPropertyDescriptor(value, name)?.value);
}

function digestOf(value: unknown): string {
  return hash("sha256", inspect(value, SHALLOW), "base64");
}
