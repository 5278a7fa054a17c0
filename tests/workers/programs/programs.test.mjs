// Compares a few generated programs, and the ones that have shown faults, with stock servers.
// `cargo xtask trial programs` compares many more.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, before, describe, test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { LANGUAGES } from "../../support/service/service.mjs";
import { Comparison } from "./comparison.mjs";
import { DOCUMENTED, special, STORED } from "./values.mjs";

await isolate();

const UNDEFINED = special("undefined");
const object = (name) => special("object", name);
const id = (user) => special("user", user);
const at = (instance, ...rooms) => ({ instance, rooms });
const emit = (...to) => ({ op: "emit", to, event: "event", args: [JSON.stringify(to)] });
const act = (...operations) => ({ step: "act", user: 0, operations });
const job = (...operations) => ({ step: "job", instance: 0, operations });
const toEach = (...rooms) => [act(...rooms.map((room) => emit(room))), job(...rooms.map((room) => emit(room)))];
const fetchSockets = (...to) => ({ op: "fetchSockets", to });
const newInstance = (join, ...queries) => ({
  users: [at(0, "a", STORED), at(1, "a"), at(2, STORED)],
  steps: [{ step: "replace", instance: 2, atBoot: [emit("a"), join, emit("b")], atListening: [emit(STORED), emit(), ...queries], stream: ["a", STORED] }],
});

/** A program in which each call depends on the previous one, while the instance of user 0 is paused. */
function chain(join, leave) {
  const numbered = (room, n) => ({ ...emit(room), args: [n] });
  const calls = [numbered("a", 0), join, numbered("b", 2), numbered("a", 3), numbered("b", 4), leave, numbered("b", 6), numbered(STORED, 7)];
  const turns = calls.map((call, n) => ({ by: n === 3 ? "job" : "act", operations: [call] }));
  return { users: [at(2, "a", STORED), at(0, "a"), at(1, "a")], steps: [{ step: "chain", instance: 2, fault: "pause", turns }] };
}

/**
 * A program in which one process emits to room "a", and the process of user 1 then calls `effect`. With `route_by`,
 * that user's connection is on another instance than its process, and that instance is paused.
 */
function effectOnRoutedUser(effect) {
  const turns = [emit("b"), emit("a"), effect].map((call) => ({ by: "act", operations: [call] }));
  return { users: [at(2), at(0, "a"), at(1), at(2)], steps: [{ step: "chain", instance: 1, fault: "pause", turns }] };
}

/**
 * A program in which a call changes the rooms of users that the previous call has disconnected. The users may be on any
 * shard.
 */
function changeAfterDisconnect(disconnect, change) {
  const turns = [[emit("a")], disconnect, change].map((operations) => ({ by: "act", operations }));
  return { users: [at(0, "a", "b"), at(1), at(2, "a", "b"), at(0, "a", "b")], steps: [{ step: "chain", instance: 2, fault: "pause", turns }] };
}

/** User 0 repeats its join of "a" and its leave of "b", while another instance removes it from "a" and adds it to "b". */
function needlessChanges(fields, leave, join) {
  const cross = (room, call) => ({ step: "cross", user: 0, needless: [{ op: "needless", room, ...fields }], operations: [call] });
  return { users: [at(0, "a")], steps: [cross("a", leave), cross("b", join), ...toEach("a", "b")] };
}

const bulk = (op, to, ...rooms) => ({ op, to: [to], rooms });
const LIKE_SID = "twenty-letters-long_";

const REGRESSIONS = {
  node: {
    "a needless join or leave crosses a bulk call": needlessChanges({}, bulk("socketsLeave", id(0), "a"), bulk("socketsJoin", id(0), "b")),
    "a leave and a join cross a bulk call together": needlessChanges({ anew: true }, bulk("socketsLeave", id(0), "a"), bulk("socketsJoin", id(0), "b")),
    "a number is not the room of its text": {
      users: [at(0, 7), at(1, "7", "a"), at(1, 7, "7"), at(2, 7, "a")],
      steps: [
        ...toEach(7, "7"),
        act(emit(7, "a"), emit("7", "b"), { ...emit(), except: [7] }, { ...emit("7"), except: [7] }, fetchSockets(7), fetchSockets("7")),
        act(bulk("socketsLeave", "a", 7), bulk("socketsJoin", "7", 8), emit(7), emit("7"), emit(8), emit("8")),
        job(bulk("socketsLeave", 8, "7"), emit(7), emit("7"), { op: "disconnectSockets", to: ["8"] }),
      ],
    },
    "a process learns of a disconnect before its effects": changeAfterDisconnect(
      [{ op: "disconnectSockets", to: ["a"], close: true }],
      [{ op: "socketsLeave", to: ["b"], rooms: ["a"] }],
    ),
    "a stalled instance applies causes before their effects": chain(
      { op: "socketsJoin", to: [id(0)], rooms: ["b"] },
      { op: "socketsLeave", to: [id(0)], rooms: ["b"] },
    ),
    "an operation for an offline user passes over the rooms with the text of undefined and null": {
      users: [0, 1].map((instance) => at(instance, "undefined", "null", "\0null")),
      steps: [
        ...toEach(UNDEFINED, null, "undefined", "\0null"),
        act(fetchSockets(UNDEFINED, null), fetchSockets("\0null"), { op: "socketsJoin", to: [UNDEFINED], rooms: ["secret"] }),
        job({ op: "disconnectSockets", to: [UNDEFINED, null] }),
      ],
    },
    "an event for undefined or null stays in its process": {
      users: [at(0, UNDEFINED), at(1, UNDEFINED), at(0, null), at(1, null)],
      steps: [...toEach(UNDEFINED, null), act({ ...emit(), except: [null] }, fetchSockets(null))],
    },
    "each object is a room of its own": {
      users: [at(0, object("plain")), at(0, object("twin"), object("bare")), at(1, object("plain")), at(0, "[object Object]")],
      steps: toEach(object("plain"), object("twin"), object("instance"), "[object Object]"),
    },
    "leave with an array leaves no room": { users: [at(0, "a")], steps: [act({ op: "leave", room: object("array") }, emit("a"))] },
    "a query finds the members of a boolean room": { users: [at(0), at(1, true)], steps: [act(fetchSockets(true))] },
    "the first operations of a new instance arrive in order": newInstance(
      { op: "socketsJoin", to: [id(1)], rooms: ["b"] },
      fetchSockets("b"),
      { ...emit("a"), op: "emitWithAck" },
      { op: "serverSideEmit" },
    ),
  },
  python: {
    "a needless join or leave crosses a bulk call": needlessChanges({ sid: id(0) }, { op: "leave_room", sid: id(0), room: "a" }, { op: "enter_room", sid: id(0), room: "b" }),
    "equal values are one room": {
      users: [at(0, 1), at(1, true), at(1, special("float", 1)), at(2, special("enum", 1))],
      steps: [...toEach(1, true, special("float", 1), special("enum", 1)), act({ op: "leave_room", sid: id(1), room: 1 }, emit(true))],
    },
    "a room with the form of a socket id is no socket": {
      users: [at(0, LIKE_SID), at(1, LIKE_SID, "a")],
      steps: [
        act({ op: "enter_room", sid: LIKE_SID, room: "b" }, { op: "leave_room", sid: LIKE_SID, room: "a" }, { op: "disconnect", sid: LIKE_SID }),
        ...[act, job].map((step) => step({ ...emit(), skip: [LIKE_SID] }, { ...emit(), skip: ["a"] })),
      ],
    },
    "a process learns of a disconnect before its effects": changeAfterDisconnect(
      [0, 3].map((user) => ({ op: "disconnect", sid: id(user) })),
      [0, 3].map((user) => ({ op: "enter_room", sid: id(user), room: "c" })),
    ),
    "a stalled instance applies causes before their effects": chain({ op: "enter_room", sid: id(0), room: "b" }, { op: "leave_room", sid: id(0), room: "b" }),
    "an event for one routed user follows its cause": effectOnRoutedUser(emit(id(1))),
    "a routed user leaves a room after the event that has caused that": effectOnRoutedUser({ op: "leave_room", sid: id(1), room: "a" }),
    "a string is not the room of a number": {
      users: [at(0, 7), at(0, "python:7"), at(1, 7), at(1)],
      steps: [act({ op: "enter_room", sid: id(3), room: "python:7" }), ...toEach(7, "python:7")],
    },
    "a room can have a lone surrogate": { users: [at(0, "\ud800"), at(1, "\ud800"), at(1, "\\ud800")], steps: toEach("\ud800", "\\ud800") },
    "the first operations of a new instance arrive in order": newInstance({ op: "enter_room", sid: id(1), room: "b" }),
    "a member of an IntEnum is a room": { users: [0, 1].map((n) => at(n, special("enum", 2))), steps: toEach(special("enum", 2)) },
  },
};

test("the manual lists the differences that the generator avoids", () => {
  const manual = readFileSync(new URL("../../../docs/reference/applications.md", import.meta.url), "utf8");
  assert.deepEqual(DOCUMENTED.filter((sentence) => !manual.includes(sentence)), []);
});

for (const language of LANGUAGES) {
  describe(language, () => {
    const comparison = new Comparison(language);
    before(() => comparison.start());
    after(() => comparison.close());

    test("generated programs behave as on stock servers", async () => {
      await comparison.search({ seed: 1, count: 40 });
      await comparison.search({ seed: 1, count: 1, special: "replace" });
      await comparison.search({ seed: 1, count: 5, special: "chain" });
      await comparison.search({ seed: 1, count: 5, special: "cross" });
      assert.ok(comparison.totals.events > comparison.totals.programs);
    });

    for (const [name, program] of Object.entries(REGRESSIONS[language])) {
      test(name, async () => assert.equal(await comparison.compare(program), ""));
    }

    test("no removed user receives further events during a partition or a pause", async () => {
      const faults = [{ kind: "split", instance: 0, ms: 3000 }, { kind: "cut", instance: 1, ms: 3000 }, { kind: "pause", instance: 2, ms: 7000 }];
      await comparison.searchOutages({ seed: 1, count: 60, faults });
    });

    test("a late join does not undo the bulk leave that has followed it", async () => {
      const calls = language === "node" ? [bulk("socketsJoin", id(0), "a"), bulk("socketsLeave", "a", "a")] : [{ op: "enter_room", sid: id(0), room: "a" }, { op: "close_room", room: "a" }];
      const steps = (shift) => [...calls, emit("a")].map((operation) => ({ step: "turn", by: "act", shift, operation }));
      const programs = [0, 1].map((shift) => ({ users: [at(1, "a")], steps: steps(shift) }));
      assert.deepEqual(await comparison.compareDuring(programs, { kind: "split", instance: 1, ms: 2000 }), []);
    });

    const change = (op, user, room) => (language === "node" ? { op, room, rooms: [room] } : { op: op === "join" ? "enter_room" : "leave_room", sid: id(user), room });
    const own = (user, op, room) => ({ step: "turn", by: "act", user, operation: change(op, user, room) });
    const closeRoom = (room) => (language === "node" ? bulk("socketsLeave", room, room) : { op: "close_room", room });
    /** Call `n` of a program, made by the instance whose index is `distance` after the faulty one's. */
    const turn = (n, distance, operation) => ({ step: "turn", by: "act", shift: (n + distance + 1) % 2, operation });

    test("while a stored event waits for a paused instance, a leave that changes nothing disconnects no user, and a join precedes the bulk leave that follows it", async () => {
      const needless = { users: [at(0, "a", STORED)], steps: [turn(0, 1, emit(STORED)), own(0, "leave", "b"), turn(2, 2, emit("a"))] };
      const joining = { users: [at(0, STORED)], steps: [turn(0, 1, emit(STORED)), own(0, "join", "a"), turn(2, 2, closeRoom("a")), turn(3, 2, emit("a"))] };
      // Run several copies. Each has its own namespace, so for some the paused instance stores the history of the room
      // `STORED`.
      assert.deepEqual(await comparison.compareDuring(Array(5).fill([needless, joining]).flat(), { kind: "pause", instance: 2, ms: 4000 }), []);
    });

    test("a bulk leave takes effect after a join that the user's process has sent during a partition", async () => {
      // With `route_by`, the process of user 1 is on instance 0, but its connection is on instance 1, which is cut off.
      const program = { users: [at(2), at(0)], steps: [own(1, "join", "a"), turn(1, 1, closeRoom("a")), turn(2, 1, emit("a"))] };
      assert.deepEqual(await comparison.compareDuring([program], { kind: "cut", instance: 1, ms: 1200 }), []);
    });

    test("a routed user's process can leave a room before the user's node has reported the join", async () => {
      const join = language === "node" ? bulk("socketsJoin", id(1), "a") : { op: "enter_room", sid: id(1), room: "a" };
      const program = { users: [at(2), at(0)], steps: [turn(0, 1, join), own(1, "leave", "a"), turn(2, 1, emit("a"))] };
      assert.deepEqual(await comparison.compareDuring(Array(3).fill(program), { kind: "pause", instance: 1, ms: 600 }), []);
    });

    test("a late join does not undo a leave by the user's own process", async () => {
      const join = language === "node" ? bulk("socketsJoin", id(1), "a") : { op: "enter_room", sid: id(1), room: "a" };
      const leave = language === "node" ? own(1, "leave", "a") : turn(1, 2, change("leave", 1, "a"));
      const program = { users: [at(1), at(0, "a"), at(2)], steps: [turn(0, 1, join), leave, turn(2, 1, emit())] };
      assert.deepEqual(await comparison.compareDuring(Array(6).fill(program), { kind: "split", instance: 1, ms: 3000 }), []);
    });

    test("a late leave does not undo a join by the user's own process", async () => {
      const join = language === "node" ? own(1, "join", "a") : turn(1, 2, change("join", 1, "a"));
      const program = { users: [at(1), at(0), at(2)], steps: [turn(0, 1, closeRoom("a")), join, turn(2, 2, emit("a"))] };
      assert.deepEqual(await comparison.compareDuring(Array(6).fill(program), { kind: "split", instance: 1, ms: 3000 }), []);
    });

    test("a late bulk leave also covers a user whose bulk join waits behind a stored event", async () => {
      const join = language === "node" ? bulk("socketsJoin", id(0), "b") : { op: "enter_room", sid: id(0), room: "b" };
      const program = { users: [at(2, STORED)], steps: [turn(0, 2, emit(STORED)), turn(1, 2, join), turn(2, 1, closeRoom("b")), turn(3, 2, emit("b"))] };
      assert.deepEqual(await comparison.compareDuring(Array(12).fill(program), { kind: "split", instance: 2, ms: 3000 }), []);
    });

    test("a stored event does not overtake a bulk leave while no peer is reachable", async () => {
      const program = { users: [at(0, STORED)], steps: [turn(0, 1, closeRoom(STORED)), turn(1, 1, emit(STORED))] };
      assert.deepEqual(await comparison.compareDuring(Array(10).fill(program), { kind: "split", instance: 0, cutAfterMs: 600, ms: 8000 }), []);
    });

    test("the comparison reports a documented difference", async () => {
      const [joined, addressed] = language === "node" ? ["7", [special("named", "7")]] : ["a", [null, "b"]];
      const difference = await comparison.compare({ users: [at(0, joined)], steps: [act(emit(...addressed))] });
      assert.match(difference, /After step 1, user 0:\n {2}stock: .*\n {2}mesh: /);
    });
  });
}
