// The checker of `cargo xtask chaos workers`: each check finds its violation, and each exemption applies.

import assert from "node:assert/strict";
import { test } from "node:test";
import { check, coverage } from "./workers/check.mjs";
import { STEPS, randomPlan, upgradePlan } from "./workers/steps.mjs";

const SOURCES = {
  broadcast: { source: "w0", to: "room:0" },
  "socket.emit": { source: "w0", to: "id" },
  history: { source: "w0", to: "chat:0" },
  "HTTP API": { source: "gw-1", to: "room:0", api: true },
  "HTTP API to history": { source: "gw-1", to: "chat:0", api: true },
};

/** A correct record of one client, and functions that extend it. Its second step starts at 10 s. */
function scene() {
  const first = { at: 100, joinedAt: 100, id: "id", node: "gw-0", fresh: true, recovered: false, received: [], sent: [] };
  const client = { name: "c0", group: 0, connections: [first] };
  const steps = [{ from: 0 }, { from: 10_000 }];
  const record = { recovery: true, inFlight: 500, start: 0, end: 60_000, steps, faults: [], failures: [], journal: [], clients: [client] };
  const write = (type, at, fields) => record.journal.push({ type, source: "w0", at, n: at, client: "c0", id: "id", ...fields });
  const fault = (kind, target, from) => record.faults.push({ kind, target, from, to: from + 10 });
  const emit = (at, kind = "broadcast", more = {}) => {
    write("emit", at, { ...SOURCES[kind], ...more });
    return { source: SOURCES[kind].source, n: at, at };
  };
  const request = (at, ack, ...handledAt) => {
    first.sent.push({ n: at, at, ack });
    for (const time of handledAt) write("handled", time, { n: at });
  };
  /** The client is offline from 11 s to 15 s. */
  const reconnect = (recovered, cause = ["drop", "c0"], id = recovered ? "id" : "new") => {
    fault(...cause, 10_900);
    Object.assign(first, { endedAt: 11_000, reason: "transport close" });
    client.connections.push({ at: 15_000, id, node: "gw-1", recovered, received: [], sent: [] });
  };
  const receive = (...events) => client.connections.at(-1).received.push(...events);
  const resume = (fields) => write("connection", 12_000, { source: "w1", recovered: true, ...fields });
  const call = (method, ms, error) => {
    write("call", 11_000, { method });
    if (ms !== undefined) write("returned", 11_000 + ms, { n: 11_000, error });
  };
  write("connection", 90, { recovered: false });
  return { record, first, write, fault, emit, request, reconnect, receive, resume, call };
}

function finds(kind, title, ...changes) {
  test(`${title}: ${kind ?? "allowed"}`, () => {
    const s = scene();
    for (const change of changes) change(s);
    assert.deepEqual(check(s.record).map((violation) => violation.kind), kind ? [kind] : []);
  });
}
const allows = (title, ...changes) => finds(undefined, title, ...changes);

const recover = (s) => s.reconnect(true);
const startAgain = (s) => s.reconnect(false);
const killWorker = (s) => s.fault("kill", "w0", 11_000);
const stopWorker = (s) => s.fault("stop", "w0", 11_000);
const double = (s) => (s.record.steps[1].double = true);
const mixed = (s) => (s.record.steps[1].mixed = true);

for (const kind of Object.keys(SOURCES)) {
  const receiveOne = (s) => s.receive(s.emit(2000, kind));
  allows(`${kind}, recovered exactly`, receiveOne, recover, (s) => s.receive(s.emit(12_000, kind)));
  finds("lost", `${kind}, the last event missing`, receiveOne, (s) => s.emit(3000, kind));
  finds("reordered", `${kind}, swapped`, (s) => s.receive(s.emit(3000, kind)), receiveOne);
  finds("duplicate", `${kind}, repeated by a recovery`, receiveOne, recover, (s) => s.receive(...s.first.received));
  finds("recovered-with-gap", `${kind}, missed while offline`, recover, (s) => s.emit(12_000, kind));
}
finds("reordered", "an emit overtakes a broadcast", (s) => s.receive(s.emit(3000, "socket.emit"), s.emit(2000)));
finds("foreign", "another room's event", (s) => s.receive(s.emit(2000, "broadcast", { to: "room:1" })));
allows("an event before the join", (s) => s.emit(50));
allows("a publish without a reply", (s) => s.emit(2000, "HTTP API", { unconfirmed: true }));
allows("a killed worker's last output", killWorker, (s) => s.emit(10_900));
finds("lost", "a killed worker's earlier output", killWorker, (s) => s.emit(10_000));
finds("lost", "a stopped worker's last output", stopWorker, (s) => s.emit(10_900));
finds("lost", "another source during a crash", killWorker, (s) => s.emit(10_900, "HTTP API"));
finds("lost", "a gap before a session ends", (s) => s.emit(10_100), (s) => s.receive(s.emit(10_200)), double, startAgain);

function diverge(s) {
  s.receive(s.emit(2000, "history"), s.emit(2001, "HTTP API to history"));
  s.record.clients.push({ name: "c1", group: 0, connections: [{ ...s.first, received: s.first.received.toReversed() }] });
}
finds("divergence", "two orders of a history room", diverge);
allows("two orders during a failover", diverge, (s) => s.fault("freeze", "gw-2", 1900));

allows("a disconnect by the client's node", (s) => s.reconnect(true, ["kill", "gw-0"]));
finds("disconnected", "a disconnect by another node", (s) => s.reconnect(true, ["kill", "gw-2"]));
finds("disconnected", "a disconnect by a worker", (s) => s.reconnect(true, ["stop", "w0"]));
finds("not-recovered", "a new session after one fault", startAgain);
allows("a new session after two faults", double, startAgain, (s) => s.emit(12_000));
finds("recovered-with-gap", "an inexact recovery after two faults", double, recover, (s) => s.emit(12_000));
allows("a new session without recovery", startAgain, (s) => (s.record.recovery = false));
finds("identity", "a recovery with another id", (s) => s.reconnect(true, undefined, "other"));

const [kick, leave] = ["kick", "leave"].map((kind) => (s) => s.fault(kind, "c0", 12_000));
allows("a new session after disconnectSockets", kick, startAgain);
finds("not-removed", "a recovery after disconnectSockets", kick, recover);
allows("no event after socketsLeave", leave, recover, (s) => s.emit(14_000));
finds("not-removed", "an event after socketsLeave", leave, recover, (s) => s.receive(s.emit(14_000)));

const handleTwice = (s) => s.request(10_900, 10_900, 10_901, 12_001);
finds("not-handled", "a request lost in a graceful stop", stopWorker, (s) => s.request(10_900));
finds("no-ack", "an ack lost in a graceful stop", stopWorker, (s) => s.request(10_900, undefined, 10_901));
allows("a request and an ack lost in a crash", killWorker, (s) => s.request(10_800, undefined, 10_801), (s) => s.request(10_900));
finds("not-handled", "a held request lost after a crash", killWorker, (s) => s.request(11_500), (s) => s.resume());
allows("a request lost with its connection", (s) => s.request(10_900), recover);
finds("handled-twice", "a request repeated after a crash", killWorker, handleTwice);
finds("handled-out-of-order", "swapped requests", (s) => s.request(200, 200, 400), (s) => s.request(300, 300, 301));
finds("wrong-ack", "a client gets another ack", (s) => s.request(200, 1, 201));
finds("wrong-ack", "a worker gets another ack", (s) => s.write("ack", 200, { expected: "w1#1", value: "w0#1" }));

const changeData = (s) => [2000, 9000, 10_500].forEach((at) => s.request(at, at, at));
allows("current data after a stop", changeData, stopWorker, (s) => s.resume({ last: 10_500 }));
finds("stale-data", "recent data after a stop", changeData, stopWorker, (s) => s.resume({ last: 9000 }));
allows("recent data after a crash", changeData, killWorker, (s) => s.resume({ last: 9000 }));
finds("stale-data", "old data after a crash", changeData, killWorker, (s) => s.resume({ last: 2000 }));
finds("identity", "a resumed socket that looks new", (s) => s.resume({ recovered: false }));
finds("no-middleware", "skipped middleware", (s) => s.resume({ middleware: false }));

const freezeNode = (s) => s.fault("freeze", "gw-2", 11_000);
finds("call-rejected", "a call rejects", freezeNode, (s) => s.call("fetchSockets", 10, "timeout"));
finds("call-hung", "a call is slow", freezeNode, (s) => s.call("fetchSockets", 5000));
finds("call-hung", "a call never returns", (s) => s.call("history"));
allows("history waits for a failover", freezeNode, (s) => s.call("history", 5000));
allows("a killed worker's call", killWorker, (s) => s.call("fetchSockets"));

allows("a disconnect while an old worker is replaced", mixed, (s) => s.reconnect(false, ["stop", "w0"]));
finds("handled-twice", "a repeat while an old worker is replaced", mixed, handleTwice);
finds("lost", "a loss between replacements", mixed, (s) => s.emit(2000));
finds("exit", "a crash during an upgrade", mixed, (s) => s.record.failures.push({ kind: "exit", at: 11_000 }));

test("coverage counts only what arrived", () => {
  const s = scene();
  s.receive(s.emit(2000, "history"));
  s.emit(3000);
  assert.deepEqual(Object.entries(coverage(s.record)).filter(([, count]) => count > 0), [["history", 1]]);
});

test("a plan depends only on its seed, and has every kind of step", () => {
  const names = (seed) => randomPlan(seed, undefined, true).map(({ name }) => name);
  assert.deepEqual(names(1), names(1));
  assert.notDeepEqual(names(1), names(2));
  assert.deepEqual(names(1).sort(), Object.keys(STEPS).sort());
  assert.deepEqual(["nodes-first", "workers-first"].map((order) => upgradePlan(order)[0].name), ["upgrade-node", "upgrade-worker"]);
});
