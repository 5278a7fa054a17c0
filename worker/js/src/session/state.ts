// Encodes what a node keeps of a socket for the next worker.
//
// The first byte names the format: `J` for JSON, or `V` for V8's serialization if JSON would change a value.

import { isDate, isMap, isRegExp, isSet } from "node:util/types";
import { deserialize, serialize } from "node:v8";
import type { Identity } from "../presence/identities.js";

const STATE_BYTES_MAX = 1024 * 1024;
const DEPTH_MAX = 64;
/** The copy of a value that cannot be saved. */
const OMITTED = Symbol("omitted");

export interface State {
  data: unknown;
  /** `handshake.issued` */
  issued: number;
  /** Present with recovery. Empty if the cluster holds the session, because the node writes its state to disk. */
  pid?: string | undefined;
  /** Present if the cluster holds the socket's session. */
  claim?: number | undefined;
  /** Present if the node knows the socket under another id. */
  id?: string | undefined;
  /** The rooms that the application has named by numbers. */
  numbers?: number[] | undefined;
  /** The names of the properties that the application has put on the socket. */
  properties?: string[] | undefined;
  /** The digests of the properties that the application has set or changed after the `connection` event. */
  changed?: Record<string, string> | undefined;
  /** Present if `identify` was called. */
  identity?: Identity | undefined;
  /**
   * Present if the socket moves to the worker of a routing key: the path and the encoded value of each field that its
   * events have assigned or, without a value, deleted. `data` is then present only for a recovery.
   */
  assigned?: { path: string[]; value: string | undefined }[] | undefined;
}

/**
 * Returns a string, which is cheap to keep and compare. `flattened` receives the name of each class whose instance is
 * saved as plain data or left out, and whether the instance states that data itself. Throws if the state cannot be saved.
 *
 * Functions, symbols, promises and instances without data fields, such as an `AbortController`, are left out. An empty
 * object in their place would keep the application from creating them again.
 */
export function encodeState(state: State, flattened: (name: string, hasJson: boolean) => void): string {
  let isJson = true;
  const copy = (value: unknown, depth: number): unknown => {
    if (depth > DEPTH_MAX) throw new TypeError("it is circular, or nested too deeply");
    if (typeof value === "function" || typeof value === "symbol") {
      flattened(typeof value, false);
      return OMITTED;
    }
    if (typeof value !== "object" || value === null) {
      if (typeof value === "bigint" || (typeof value === "number" && !Number.isFinite(value))) isJson = false;
      return value;
    }
    const inner = (item: unknown) => copy(item, depth + 1);
    if (Array.isArray(value)) return copyArray(value, inner);
    const prototype = Object.getPrototypeOf(value) as object | null;
    if (prototype === Object.prototype || prototype === null) return copyFields(value, inner);
    const builtIn = copyBuiltIn(value, inner);
    isJson &&= !builtIn;
    if (builtIn) return builtIn;
    // The dictionaries of some parsers, and the objects of another realm, have a prototype but no class.
    const name: string = prototype.constructor?.name ?? "Object";
    flattened(name, name === "Object" || "toJSON" in value);
    if ("then" in value && typeof value.then === "function") return OMITTED;
    if ("toJSON" in value && typeof value.toJSON === "function") return inner(value.toJSON());
    const fields = copyFields(value, inner);
    return name === "Object" || Object.keys(fields).length > 0 ? fields : OMITTED;
  };
  const data = copy(state.data, 0);
  const plain = { ...state, data: isKept(data) ? data : {} };
  const encoded = isJson ? `J${JSON.stringify(plain)}` : `V${serialize(plain).toString("base64")}`;
  if (Buffer.byteLength(encoded) > STATE_BYTES_MAX) throw new RangeError("it is larger than 1 MiB");
  return encoded;
}

/** Whether `value` is plain JSON data that equals `decoded`. Much cheaper than encoding it. */
export function isSameData(value: unknown, decoded: unknown): boolean {
  if (typeof value !== "object" || typeof decoded !== "object" || !value || !decoded) return value === decoded;
  if (Array.isArray(decoded))
    return (
      Array.isArray(value) &&
      value.length === decoded.length &&
      decoded.every((item, at) => isSameData(value[at], item))
    );
  if (Object.getPrototypeOf(value) !== Object.prototype || Object.getPrototypeOf(decoded) !== Object.prototype)
    return false;
  const [ours, theirs] = [value, decoded] as [Record<string, unknown>, Record<string, unknown>];
  for (const key in ours) if (!isSameData(ours[key], theirs[key])) return false;
  for (const key in theirs) if (!Object.hasOwn(ours, key)) return false;
  return true;
}

type Copy = (item: unknown) => unknown;

const isKept = (copy: unknown) => copy !== OMITTED;

/** The kept items stay at their indexes, so a list of promises becomes empty and a tuple keeps its shape. */
function copyArray(value: unknown[], inner: Copy): unknown[] {
  const items = value.map(inner);
  while (items.at(-1) === OMITTED) items.pop();
  return items.map((item) => (isKept(item) ? item : undefined));
}

function copyFields(value: object, inner: Copy): object {
  const fields = Object.entries(value).map(([key, item]) => [key, inner(item)] as const);
  return Object.fromEntries(fields.filter(([, item]) => isKept(item)));
}

function copyBuiltIn(value: object, inner: Copy): object | undefined {
  if (isMap(value)) {
    const entries = Array.from(value, ([key, item]) => [inner(key), inner(item)] as const);
    return new Map(entries.filter((entry) => entry.every(isKept)));
  }
  if (isSet(value)) return new Set(Array.from(value, inner).filter(isKept));
  return isDate(value) || isRegExp(value) || ArrayBuffer.isView(value) || value instanceof ArrayBuffer
    ? value
    : undefined;
}

/** Throws if another package, or a newer Node.js, has written the state. */
export function decodeState(state: string): State {
  const [format, body] = [state[0], state.slice(1)];
  if (format === "J") return JSON.parse(body) as State;
  if (format === "V") return deserialize(Buffer.from(body, "base64")) as State;
  throw new TypeError("its format is unknown");
}
