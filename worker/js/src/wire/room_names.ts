// The names of rooms on the nodes. Any value can be a room of socket.io, but a node knows only strings.
//
// A value with a meaningful string form is named by it, so 7 and "7" differ only in their types. `undefined`, `null`
// and other objects get names that no client's string can equal. Only `null` has the same name in every process,
// because only that value survives an adapter's serialization.

import { randomUUID } from "node:crypto";

const UNDEFINED = `\0undefined ${randomUUID()}`;
const OBJECT = `\0object ${randomUUID()} `;
const NULL = "\0null";
/**
 * Matches the application's room names that could be mistaken for this package's encoding of `null` or of a room's
 * type. `nameOf` escapes them with one more NUL.
 */
const RESERVED = /^\0+(null$|types? )/;
const DEFAULT_TEXT = /^\[object .*\]$/;

const objectNames = new WeakMap<object, string>();

export function nameOf(room: unknown): string {
  if (typeof room === "string") return room.charCodeAt(0) === 0 && RESERVED.test(room) ? `\0${room}` : room;
  if (room === undefined) return UNDEFINED;
  if (room === null) return NULL;
  if (typeof room !== "object") return String(room);
  const text = ownTextOf(room);
  if (text !== undefined) return nameOf(text);
  if (!objectNames.has(room)) objectNames.set(room, OBJECT + randomUUID());
  return objectNames.get(room)!;
}

export function namesOf(rooms: Iterable<unknown> | undefined): string[] {
  const names = [];
  for (const room of rooms ?? []) names.push(nameOf(room));
  return names;
}

/** Rooms that have these names. The declared type is socket.io's, which omits `null` and `undefined`. */
export function roomsNamed(names: readonly string[]): string[] {
  return names.map(roomNamed) as string[];
}

/** Whether this is one room without a text. With the Redis adapter, its broadcasts reach no other process. */
export function isProcessOnly(names: readonly string[]): boolean {
  return names.length === 1 && (names[0] === NULL || names[0] === UNDEFINED || names[0]!.startsWith(OBJECT));
}

function roomNamed(name: string): unknown {
  if (name === UNDEFINED) return undefined;
  if (name === NULL) return null;
  return RESERVED.test(name) ? name.slice(1) : name;
}

function ownTextOf(room: object): string | undefined {
  if (Array.isArray(room)) return undefined;
  try {
    const text = String(room);
    return DEFAULT_TEXT.test(text) ? undefined : text;
  } catch {
    // The object has no prototype, or a client has sent one such as `{ toString: 1 }`.
    return undefined;
  }
}
