// Encodes whether a room such as 7 is a number or text. socket.io distinguishes them, but a node gives both one name.
//
// A name without a type, as from the HTTP API, stands for both.

import type { Target } from "./outbound.js";
import { nameOf, namesOf, roomsNamed } from "./room_names.js";

type RoomType = "number" | "text";

const TYPED = "\0type ";
const MAY_BE_NUMBER = /^[-\dIN]/;

/** The room's type if its name is ambiguous, as for 7 and "7". Otherwise undefined. */
export function typeOf(room: unknown): RoomType | undefined {
  if (typeof room === "number") return "number";
  return typeof room === "string" && MAY_BE_NUMBER.test(room) && String(Number(room)) === room ? "text" : undefined;
}

/** Converts 7 to "7", and "7" to 7. */
export function twinOf(room: unknown): string {
  return (typeof room === "number" ? String(room) : Number(room)) as string;
}

/** The room's name with its type, for frames that concern one socket, such as JOIN. */
export function typedNameOf(room: unknown): string {
  const type = typeOf(room);
  return type ? `${TYPED}${type[0]} ${String(room)}` : nameOf(room);
}

/** Reverses `typedNameOf`. `isUntyped` means that the name stands for both the text and the number. */
export function parseTypedName(name: string): { room: string; isUntyped: boolean } {
  if (!name.startsWith(TYPED)) return { room: roomsNamed([name])[0]!, isUntyped: typeOf(name) !== undefined };
  const [letter, text = ""] = name.slice(TYPED.length).split(" ");
  return { room: letter === "n" ? twinOf(text) : text, isUntyped: false };
}

/** Converts results of `typedNameOf` back to rooms. A numeric name without a type yields both rooms, as 7 and "7". */
export function roomsMeantBy(names: readonly string[]): string[] {
  return names.map(parseTypedName).flatMap(({ room, isUntyped }) => (isUntyped ? [room, twinOf(room)] : [room]));
}

/** Builds the target of an operation. `changed` are the rooms that a bulk operation joins or leaves. */
export function targetOf(
  namespace: string,
  { rooms, except }: { rooms: Iterable<unknown>; except?: Iterable<unknown> | undefined },
  changed?: readonly unknown[],
): Target {
  const [ofRooms, ofExcept, ofChanged] = [lettersOf(rooms), lettersOf(except), lettersOf(changed)];
  const types = ofExcept || ofChanged ? `${ofRooms},${ofExcept},${ofChanged}` : ofRooms;
  return { namespace, rooms: namesOf(rooms), except: namesOf(except), types };
}

/**
 * Encodes the rooms' types as one letter each: `n` (number), `t` (text) or `-` (no type). Trailing dashes are omitted.
 */
function lettersOf(rooms: Iterable<unknown> | undefined): string {
  let [letters, index] = ["", 0];
  for (const room of rooms ?? []) {
    const type = typeOf(room);
    if (type) letters = letters.padEnd(index, "-") + type[0];
    index++;
  }
  return letters;
}
