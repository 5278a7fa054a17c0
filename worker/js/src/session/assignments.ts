// What events have assigned on a socket, in `data` or in its own properties, for a move to the worker of a routing key.
//
// That worker runs the middleware and the `connection` handlers as for a new client, and then repeats the assignments.

import { types } from "node:util";
import type { Socket } from "socket.io";
import { type Connection, connectionOf } from "../engine/connection.js";
import { messageOf, type Report, StarlingError } from "../errors.js";
import type { OwnProperties } from "./own_properties.js";
import { decodeState, encodeState, type State } from "./state.js";

/** How deep changes within an object are followed, and in how large a one. */
const DEPTH_MAX = 3;
const FIELDS_MAX = 256;
/** An application may derive the names from its clients' input. */
const REPORTED_MAX = 100;
const PLAIN_FIELD = { writable: true, enumerable: true, configurable: true };

type Assigned = NonNullable<State["assigned"]>;
type Fields = Map<string, unknown>;
/** Each field's value at one moment, with the fields of that value if it is a plain object or an array. */
type Snapshot = Map<string, { value: unknown; fields: Snapshot | undefined }>;

export class Assignments {
  readonly #own: OwnProperties;
  readonly #report: Report;
  readonly #first = new WeakMap<Socket, Snapshot>();
  /** For each object in a snapshot, whether several sockets refer to it. Its changes are then none of theirs. */
  readonly #isShared = new WeakMap<object, boolean>();
  readonly #leftBehind = new WeakMap<Connection, ReadonlySet<string>>();
  readonly #reported = new Set<string>();

  constructor(own: OwnProperties, report: Report) {
    this.#own = own;
    this.#report = report;
  }

  /** Records the keys and rooms that have stayed with the previous worker of a connection. */
  noteLeftBehind(connection: Connection, names: readonly string[]): void {
    this.#leftBehind.set(connection, new Set(names.map(folded)));
  }

  /**
   * Records a socket as its `connection` event has left it. Then repeats the assignments of its previous worker, except
   * those that refer to what has stayed there.
   */
  connected(socket: Socket, assigned: Assigned = []): void {
    this.#first.set(socket, this.#snapshot(this.#fieldsOf(socket), 1));
    const names = this.#leftBehind.get(connectionOf(socket)) ?? new Set<string>();
    for (const { path, value } of assigned) {
      const target = path.slice(0, -1).reduce<unknown>(fieldOf, socket);
      const name = path.at(-1);
      if (typeof target !== "object" || !target || name === undefined) continue;
      const decoded = value === undefined ? undefined : decodeState(value);
      if (!decoded) Reflect.deleteProperty(target, name);
      else if (!mentions(decoded.data, names)) Reflect.defineProperty(target, name, { ...PLAIN_FIELD, value: decoded.data });
    }
  }

  /** The assignments since the `connection` event. */
  of(socket: Socket): Assigned {
    const assigned: Assigned = [];
    for (const { path, fields, name } of this.#changes(this.#first.get(socket) ?? new Map(), this.#fieldsOf(socket), [])) {
      const value = fields.has(name) ? this.#encode(path, fields.get(name)) : undefined;
      if (!fields.has(name) || value) assigned.push({ path, value });
    }
    return assigned;
  }

  #fieldsOf(socket: Socket): Fields {
    return this.#own.of(socket).set("data", socket.data);
  }

  #snapshot(fields: Fields, depth: number): Snapshot {
    const snapshot: Snapshot = new Map();
    for (const [name, value] of fields) {
      const inner = depth < DEPTH_MAX ? fieldsOf(value) : undefined;
      if (inner) this.#isShared.set(value as object, this.#isShared.has(value as object));
      snapshot.set(name, { value, fields: inner && this.#snapshot(inner, depth + 1) });
    }
    return snapshot;
  }

  *#changes(before: Snapshot, fields: Fields, parents: string[]): Generator<{ path: string[]; fields: Fields; name: string }> {
    for (const name of new Set([...before.keys(), ...fields.keys()])) {
      const path = [...parents, name];
      const old = before.get(name);
      const value = fields.get(name);
      const isSame = old !== undefined && fields.has(name) && Object.is(old.value, value);
      const isOwnObject = isSame ? !this.#isShared.get(value as object) : path.join() === "data";
      const inner = old?.fields && isOwnObject ? fieldsOf(value) : undefined;
      if (old?.fields && inner) yield* this.#changes(old.fields, inner, path);
      else if (!isSame) yield { path, fields, name };
    }
  }

  /** Returns undefined for a value that is no plain data, such as a timer or a game's object. */
  #encode(path: string[], value: unknown): string | undefined {
    try {
      return encodeState({ data: value, issued: 0 }, (name, hasJson) => {
        if (!hasJson) throw new TypeError(`it holds a ${name}`);
      });
    } catch (error) {
      const message = `socket.${path.join(".")} does not move to the worker of the socket's key: ${messageOf(error)}`;
      if (this.#reported.has(message) || this.#reported.size === REPORTED_MAX) return undefined;
      this.#reported.add(message);
      this.#report(new StarlingError("data_not_saved", message));
      return undefined;
    }
  }
}

/** The fields of a small plain object or array. Runs none of the application's getters or proxies. */
function fieldsOf(value: unknown): Fields | undefined {
  if (typeof value !== "object" || value === null || types.isProxy(value)) return undefined;
  if (!Array.isArray(value) && (Object.getPrototypeOf(value) ?? Object.prototype) !== Object.prototype) return undefined;
  const names = Object.keys(value);
  return names.length > FIELDS_MAX ? undefined : new Map(names.map((name) => [name, fieldOf(value, name)]));
}

function fieldOf(value: unknown, name: string): unknown {
  return typeof value === "object" && value ? Object.getOwnPropertyDescriptor(value, name)?.value : undefined;
}

function folded(text: string): string {
  return text.trim().toLowerCase();
}

function mentions(value: unknown, names: ReadonlySet<string>): boolean {
  if (typeof value === "string" || typeof value === "number") return names.has(folded(String(value)));
  if (typeof value !== "object" || value === null || ArrayBuffer.isView(value)) return false;
  const isCollection = Array.isArray(value) || types.isMap(value) || types.isSet(value);
  const items: unknown[] = isCollection ? [...value] : Object.entries(value);
  return items.some((item) => mentions(item, names));
}
