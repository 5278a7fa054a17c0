// Tracks the room memberships that a node has stored without a type (number or text). Each counts for both the room 7
// and the room "7".
//
// Invariant: such a membership stays untyped until the socket leaves the room, as it does on the node.

import type { Socket } from "socket.io";
import { nameOf } from "../wire/room_names.js";
import { typedNameOf, typeOf } from "../wire/room_types.js";

const namesBySocket = new WeakMap<Socket, Set<string>>();

export function markUntyped(socket: Socket, room: unknown): void {
  namesBySocket.set(socket, (namesBySocket.get(socket) ?? new Set<string>()).add(nameOf(room)));
}

export function forgetUntyped(socket: Socket, room: unknown): void {
  namesBySocket.get(socket)?.delete(nameOf(room));
}

/** Whether the socket's node distinguishes this room by type, as 7 from "7". */
export function isTyped(socket: Socket, room: unknown): boolean {
  return typeOf(room) !== undefined && !namesBySocket.get(socket)?.has(nameOf(room));
}

/** Encodes the rooms for a frame to the socket's node, with their types where that node uses them. */
export function namesFor(socket: Socket, rooms: Iterable<unknown>): string[] {
  return Array.from(rooms, (room) => (isTyped(socket, room) ? typedNameOf(room) : nameOf(room)));
}
