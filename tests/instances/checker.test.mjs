// The checker of loads reports each kind of fault, and excuses only what a stock server also loses.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Checker, IN_FLIGHT_MS } from "../support/load/checker.mjs";

const rooms = ["lobby"];

/** A checker with the user "ada", who has connected at the time 0. The event N is sent at the time N. */
function scene(ids, promises) {
  const checker = new Checker(promises);
  checker.connect("ada", { rooms }, 0);
  const send = (id, fields) => checker.send({ id, kind: "job", source: "billing", room: "lobby", ...fields }, id);
  for (const id of ids) send(id);
  const receive = (...received) => received.forEach((id) => checker.receive("ada", id, 50));
  const faults = (until = Infinity) => checker.takeFindings(until).map(({ fault, detail }) => `${fault} ${parseInt(detail) || ""}`.trim());
  return { checker, send, receive, faults };
}

for (const [title, received, expected] of [
  ["all events in order are no fault", [1, 2, 3], []],
  ["the first event can be lost", [2, 3], ["lost 1"]],
  ["the last event can be lost, although it was never confirmed", [1, 2], ["lost 3"]],
  ["a silent connection loses everything", [], ["lost 1", "lost 2", "lost 3"]],
  ["a second copy is repeated", [1, 2, 1, 3], ["repeated 1"]],
  ["each overtaken event is reordered, and not lost", [3, 1, 2], ["reordered 1", "reordered 2"]],
  ["an event that was never sent is foreign", [1, 2, 3, 4], ["foreign 4"]],
]) {
  test(title, () => {
    const { receive, faults } = scene([1, 2, 3]);
    receive(...received);
    assert.deepEqual(faults(), expected);
  });
}

test("an event of another room is not owed, and is foreign if it arrives", () => {
  const { send, receive, faults } = scene([]);
  for (const id of [1, 2]) send(id, { room: "private" });
  receive(2);
  assert.deepEqual(faults(), ["foreign 2"]);
});

test("different streams may overtake each other", () => {
  const { send, receive, faults } = scene([1]);
  send(2, { source: "mail" });
  send(3, { kind: "page" });
  receive(3, 2, 1);
  assert.deepEqual(faults(), []);
});

test("each member must receive an event", () => {
  const { checker, receive } = scene([1]);
  checker.connect("bob", { rooms }, 0);
  receive(1);
  assert.deepEqual(checker.takeFindings(1), [{ fault: "lost", kind: "job", user: "bob", at: 1, detail: "1 from billing to lobby" }]);
});

test("a session that ends may miss only the events in flight", () => {
  const { checker, faults } = scene([1, 2, 3]);
  checker.confirm(1, 9);
  checker.confirm(2, 10);
  checker.disconnect("ada", 10 + IN_FLIGHT_MS);
  assert.deepEqual(faults(), ["lost 1"]);
});

test("an event is no longer in flight when a later one of its stream has arrived", () => {
  const { checker, receive, faults } = scene([1, 2, 3]);
  receive(2);
  checker.disconnect("ada", 50);
  assert.deepEqual(faults(), ["lost 1"]);
});

test("an abandoned event may be missing, except as a gap in its stream", () => {
  const { checker, receive, faults } = scene([1, 2, 3, 4]);
  for (const id of [2, 4]) checker.abandon(id);
  receive(1, 3);
  assert.deepEqual(faults(), ["lost 2"]);
});

for (const [title, recovers, recovered, expected] of [
  ["a new session is owed only the events after its start", false, false, ["lost 30"]],
  ["a recovered session is owed what it has missed, and nothing twice", false, true, ["repeated 1", "lost 15", "lost 30"]],
  ["a new session is a fault where recovery is promised", true, false, ["unrecovered", "lost 30"]],
]) {
  test(title, () => {
    const { checker, receive, faults } = scene([1, 15, 30], { recovers });
    receive(1);
    checker.disconnect("ada", 10);
    checker.connect("ada", { rooms, recovered }, 20);
    receive(1);
    assert.deepEqual(faults(), expected);
  });
}

test("each finding is reported once, and later events wait for the next check", () => {
  const { receive, faults } = scene([1, 2, 3]);
  receive(1, 1);
  assert.deepEqual([faults(2), faults(2), faults(3)], [["repeated 1", "lost 2"], [], ["lost 3"]]);
});

test("the longest delay of each kind is kept across sessions", () => {
  const { checker, send, receive } = scene([10, 20]);
  send(45, { kind: "page" });
  receive(10, 20, 45);
  checker.disconnect("ada", 60);
  checker.connect("ada", { rooms }, 70);
  assert.deepEqual(Object.fromEntries(checker.delays("ada")), { job: 40, page: 5 });
});
