// Tells the nodes whether a room such as 7 is the number or the text, which have one name there.
//
// A name without a type, as from the HTTP API or a worker of 0.7.0, stands for both.

import type { Target } from "./outbound.js";
import { nameOf, namesOf, roomsNamed } from "./room_names.js";

type RoomType = "number" | "text";

const TYPED = "\0type ";
const MAY_BE_NUMBER = /^[-\dIN]/;

/** Undefined unless a value of the other type has the same name. */
export function typeOf(room: unknown): RoomType | undefined {
  if (typeof room === "number") return "number";
  return typeof room === "string" && MAY_BE_NUMBER.test(room) && String(Number(room)) === room ? "text" : undefined;
}

/** The text for a number, and the number for its text. */
export function twinOf(room: unknown): string {
  return (typeof room === "number" ? String(room) : Number(room)) as string;
}

/** The name of a room in the frames for one socket. */
export function typedNameOf(room: unknown): string {
  const type = typeOf(room);
  return type ? `${TYPED}${type[0]} ${String(room)}` : nameOf(room);
}

/** Reverses `typedNameOf`. `isUntyped` means that the room is a text whose number is meant too. */
export function parseTypedName(name: string): { room: string; isUntyped: boolean } {
  if (!name.startsWith(TYPED)) return { room: roomsNamed([name])[0]!, isUntyped: typeOf(name) !== undefined };
  const [letter, text = ""] = name.slice(TYPED.length).split(" ");
  return { room: letter === "n" ? twinOf(text) : text, isUntyped: false };
}

/** All rooms that these results of `typedNameOf` stand for. */
export function roomsMeantBy(names: readonly string[]): string[] {
  return names.map(parseTypedName).flatMap(({ room, isUntyped }) => (isUntyped ? [room, twinOf(room)] : [room]));
}

/** `changed` are the rooms of a bulk join or leave. */
export function targetOf(
  namespace: string,
  { rooms, except }: { rooms: Iterable<unknown>; except?: Iterable<unknown> | undefined },
  changed?: readonly unknown[],
): Target {
  const [ofRooms, ofExcept, ofChanged] = [lettersOf(rooms), lettersOf(except), lettersOf(changed)];
  const types = ofExcept || ofChanged ? `${ofRooms},${ofExcept},${ofChanged}` : ofRooms;
  return { namespace, rooms: namesOf(rooms), except: namesOf(except), types };
}

/** A letter or a dash for each room, up to the last one that has a type. */
function lettersOf(rooms: Iterable<unknown> | undefined): string {
  let [letters, index] = ["", 0];
  for (const room of rooms ?? []) {
    const type = typeOf(room);
    if (type) letters = letters.padEnd(index, "-") + type[0];
    index++;
  }
  return letters;
}
