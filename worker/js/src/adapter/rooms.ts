// Converts the rooms and flags of socket.io's operations for the nodes, and matches names against patterns.

import type { BroadcastOptions, Room } from "socket.io-adapter";
import { LOCAL, VOLATILE } from "../wire/outbound.js";
import { nameOf, roomsNamed } from "../wire/room_names.js";

/** Every key under which the worker's tables may hold these rooms. */
export function spellingsOf(rooms: Iterable<Room> | undefined): Set<Room> {
  const spellings = new Set<unknown>();
  for (const room of rooms ?? []) {
    const name = nameOf(room);
    spellings.add(room).add(roomsNamed([name])[0]);
    if (name === "true" || name === "false") spellings.add(name === "true");
    if (String(Number(name)) === name) spellings.add(Number(name));
  }
  return spellings as Set<Room>;
}

export function flagsOf({ flags }: BroadcastOptions): number {
  return (flags?.volatile ? VOLATILE : 0) | (flags?.local ? LOCAL : 0);
}

/** Whether a name matches a pattern in which `*` stands for any run of characters. */
export function matches(pattern: string, name: string): boolean {
  const [head = "", ...middle] = pattern.split("*");
  const tail = middle.pop();
  if (tail === undefined) return name === head;
  if (!name.startsWith(head)) return false;
  let at = head.length;
  for (const part of middle) {
    const found = name.indexOf(part, at);
    if (found < 0) return false;
    at = found + part.length;
  }
  return name.length - at >= tail.length && name.endsWith(tail);
}
