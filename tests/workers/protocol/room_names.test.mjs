// Workers of different releases, the HTTP API and the stored history all find a room by its name.

import assert from "node:assert/strict";
import { test } from "node:test";
import { nameOf, namesOf, roomsNamed } from "../../../worker/js/dist/wire/room_names.js";
import { typedNameOf } from "../../../worker/js/dist/wire/room_types.js";

test("a value with a text of its own keeps the name that it has in 0.5.0", () => {
  const rooms = ["", "\0", "null", "undefined", "[object Object]", 7, NaN, 7n, true, Symbol("a"), new Date(0), { toString: () => "65f1" }];
  assert.deepEqual(namesOf(rooms), rooms.map(String));
});

test("other values have distinct names that stay the same", () => {
  const rooms = [undefined, null, nameOf(null), nameOf(nameOf(null)), typedNameOf(7), nameOf(typedNameOf(7)), {}, {}, [], new Map(), Object.create(null), { toString: 1 }];
  const names = namesOf(rooms);
  assert.equal(new Set([...names, "undefined", "null", "[object Object]", ""]).size, rooms.length + 4);
  assert.deepEqual(namesOf(rooms), names);
  assert.deepEqual(namesOf(roomsNamed(names)), names);
});
