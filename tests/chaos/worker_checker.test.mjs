// The checker of `cargo xtask chaos workers`: each check finds its violation, and each exemption applies.

import assert from "node:assert/strict";
import { test } from "node:test";
import { check, coverage } from "./workers/check.mjs";
import { Options } from "./workers/options.mjs";
import { STEPS, named, randomPlan, rolloutPlan } from "./workers/steps.mjs";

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
  const client = { name: "c0", group: 0, refusals: [], connections: [first] };
  const steps = [{ from: 0 }, { from: 10_000 }];
  const lists = { faults: [], additions: [], newcomers: [], lags: [], failures: [], journal: [] };
  const record = { resume: true, recovery: true, inFlight: 500, start: 0, end: 60_000, steps, ...lists, clients: [client] };
  const write = (type, at, fields) => record.journal.push({ type, source: "w0", at, n: at, client: "c0", id: "id", ...fields });
  const fault = (kind, target, from) => record.faults.push({ kind, target, from, to: from + 10 });
  const emit = (at, kind = "broadcast", more = {}) => {
    write("emit", at, { ...SOURCES[kind], ...more });
    return { source: SOURCES[kind].source, n: at, at };
  };
  const request = (at, ack, ...handledAt) => {
    first.sent.push({ n: at, at, writtenAt: at, ack });
    for (const time of handledAt) write("handled", time, { n: at });
  };
  /** The client is offline from 11 s to 15 s. */
  const reconnect = (recovered, cause = ["drop", "c0"], id = recovered ? "id" : "new") => {
    fault(...cause, 10_900);
    Object.assign(first, { endedAt: 11_000, reason: "transport close", transport: "polling" });
    client.connections.push({ at: 15_000, id, node: "gw-1", recovered, received: [], sent: [] });
  };
  const receive = (...events) => client.connections.at(-1).received.push(...events);
  const resume = (fields) => write("connection", 12_000, { source: "w1", recovered: true, ...fields });
  const call = (method, ms, error) => {
    write("call", 11_000, { method });
    if (ms !== undefined) write("returned", 11_000 + ms, { n: 11_000, error });
  };
  write("connection", 90, { recovered: false });
  return { record, client, first, write, fault, emit, request, reconnect, receive, resume, call };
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
const withoutResume = (s) => (s.record.resume = false);
const routed = (s) => (s.record.routed = true);
const recoverAfter = (...cause) => (s) => s.reconnect(true, cause);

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
  s.record.clients.push({ name: "c1", group: 0, refusals: [], connections: [{ ...s.first, received: s.first.received.toReversed() }] });
}
finds("divergence", "two orders of a history room", diverge);
allows("two orders during a failover", diverge, (s) => s.fault("freeze", "gw-2", 1900));
const divergeAtRecovery = (s) => {
  recover(s);
  const events = [s.emit(14_900, "history"), s.emit(14_901, "HTTP API to history")];
  s.receive(...events);
  s.record.clients.push({ name: "c1", group: 0, refusals: [], connections: [{ ...s.first, endedAt: undefined, received: events.toReversed() }] });
};
finds("divergence", "a pending message that a recovery replays out of order", divergeAtRecovery);

allows("a disconnect by the client's node", (s) => s.reconnect(true, ["kill", "gw-0"]));
finds("disconnected", "a disconnect by another node", (s) => s.reconnect(true, ["kill", "gw-2"]));
const via = (...nodes) => (s) => (s.first.via = nodes);
allows("a disconnect by the node of the client's WebSocket", via("gw-2"), recoverAfter("kill", "gw-2"));
finds("disconnected", "a disconnect by a node that its transport does not pass", via("gw-1"), recoverAfter("kill", "gw-2"));
finds("disconnected", "a disconnect by a worker", (s) => s.reconnect(true, ["stop", "w0"]));
finds("not-recovered", "a new session after one fault", startAgain);
const loseNode = (s) => s.reconnect(false, ["kill", "gw-0"]);
const busy = (s) => s.receive(s.emit(10_500, "socket.emit"));
finds("not-recovered", "a quiet session lost with its instance", loseNode, killWorker);
finds("not-recovered", "a busy session lost with its node alone", busy, loseNode);
allows("a busy session lost with its instance", busy, loseNode, killWorker);
allows("a quiet session lost with the second instance in a row", loseNode, killWorker, (s) => s.fault("kill", "gw-2", 5000));
allows("a new session after two faults", double, startAgain, (s) => s.emit(12_000));
finds("recovered-with-gap", "an inexact recovery after two faults", double, recover, (s) => s.emit(12_000));
allows("a new session without recovery", startAgain, (s) => (s.record.recovery = false));
finds("identity", "a recovery with another id", (s) => s.reconnect(true, undefined, "other"));

allows("a disconnect by its worker without resume", withoutResume, recoverAfter("stop", "w0"));
finds("disconnected", "a disconnect by another worker without resume", withoutResume, recoverAfter("stop", "w1"));
finds("not-recovered", "a new session after a deploy with recover", withoutResume, (s) => s.reconnect(false, ["stop", "w0"]));
finds("recovered-with-gap", "an event missed in a deploy with recover", withoutResume, recoverAfter("stop", "w0"), (s) => s.emit(12_000));

function disconnectByNewWorker(s) {
  s.record.additions.push({ target: "w1", from: 10_500 });
  s.reconnect(true, ["stop", "gw-2"]);
}
finds("disconnected", "a disconnect by a new worker", withoutResume, disconnectByNewWorker);
finds("disconnected", "a key's move that disconnects despite resume", routed, disconnectByNewWorker);
allows("a key's move without resume", routed, withoutResume, disconnectByNewWorker);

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
const lastRequest = (s) => s.request(10_950);
const closeByWorker = [withoutResume, recoverAfter("stop", "w0")];
finds("lost-at-close", "a request written before its worker's close", lastRequest, ...closeByWorker);
finds("lost-at-close", "a request written before its node's drain", lastRequest, recoverAfter("stop", "gw-0"));
finds("lost-at-close", "a request written before its key's move", lastRequest, routed, withoutResume, disconnectByNewWorker);
allows("a request that the client had not written", lastRequest, (s) => delete s.first.sent[0].writtenAt, ...closeByWorker);
const lag = (from, to) => (s) => s.record.lags.push({ from, to });
allows("a request of a client that could not run", lastRequest, lag(10_500, 10_700), lag(10_750, 10_950), ...closeByWorker);
finds("lost-at-close", "a request after a short or earlier lag", lastRequest, lag(8000, 10_000), lag(10_750, 10_950), ...closeByWorker);
allows("a pending ack at a close", (s) => s.request(10_950, undefined, 11_050), ...closeByWorker);
allows("a request written before a crash without resume", lastRequest, withoutResume, recoverAfter("kill", "w0"));
allows("a request written before a close and a crash", lastRequest, ...closeByWorker, (s) => s.fault("kill", "gw-0", 11_100));
finds("not-handled", "a buffered request lost after a reconnect", recover, (s) => s.client.connections[1].sent.push({ n: 1, at: 15_000, buffered: true }));
finds("handled-twice", "a request repeated after a crash", killWorker, handleTwice);
finds("handled-out-of-order", "swapped requests", (s) => s.request(200, 200, 400), (s) => s.request(300, 300, 301));
finds("wrong-ack", "a client gets another ack", (s) => s.request(200, 1, 201));
finds("wrong-ack", "a worker gets another ack", (s) => s.write("ack", 200, { expected: "w1#1", value: "w0#1" }));

const changeData = (s) => [2000, 9000, 10_500].forEach((at) => s.request(at, at, at));
allows("current data after a stop", changeData, stopWorker, (s) => s.resume({ last: 10_500 }));
finds("stale-data", "recent data after a stop", changeData, stopWorker, (s) => s.resume({ last: 9000 }));
allows("recent data after a crash", changeData, killWorker, (s) => s.resume({ last: 9000 }));
finds("stale-data", "old data after a crash", changeData, killWorker, (s) => s.resume({ last: 2000 }));
finds("stale-data", "recent data after a graceful close", changeData, ...closeByWorker, (s) => s.resume({ last: 9000 }));
allows("recent data after a network loss", changeData, recover, (s) => s.resume({ last: 9000 }));
finds("identity", "a resumed socket that looks new", (s) => s.resume({ recovered: false }));
finds("no-middleware", "skipped middleware", (s) => s.resume({ middleware: false }));

const unavailable = (waited) => (s) => s.client.refusals.push({ from: 11_000, at: 11_000 + waited, node: "gw-0", status: 503 });
finds("unavailable", "503 while the workers restart", stopWorker, unavailable(10));
finds("unavailable", "503 while another node restarts", (s) => s.fault("stop", "gw-1", 10_500), unavailable(10));
allows("503 after a long wait", stopWorker, unavailable(6000));
allows("503 of a node that restarts", (s) => s.fault("stop", "gw-0", 10_500), unavailable(10));
finds("unavailable", "503 for a handshake that a killed worker had", killWorker, unavailable(10));

const refusing = (refused) => (s) => s.record.newcomers.push({ at: 11_000, nodes: 3, workers: 4, total: 36, refused });
allows("a broken worker gets its share", refusing(9));
finds("over-share", "a broken worker gets more", refusing(10));

/** Another user signs in on the first one's page. */
const nextUser = (fields) => (s) => {
  s.record.clients.push({ name: "c0.1", group: 1, refusals: [], connections: [] });
  s.write("connection", 12_000, { client: "c0.1", id: "next", recovered: false, rooms: ["next"], ...fields });
};
allows("the next user's own session", nextUser({ user: "c0.1", rooms: ["next", "room:1", "chat:1", "user:c0.1"] }));
finds("other-user", "the previous user's session", nextUser({ id: "id", rooms: ["id"] }));
finds("other-user", "the previous user's data", nextUser({ user: "c0" }));
finds("other-user", "the previous user's room", nextUser({ rooms: ["next", "user:c0"] }));
finds("other-user", "a request served as another user", (s) => s.request(200, 200, 201), (s) => (s.first.sent[0].user = "c1"));

const open = (source, at, handover, key = 0) => (s) => s.write("open", at, { source, key, handover });
const close = (source, at) => (s) => s.write("close", at, { source, key: 0 });
const usedByFirst = [open("w0", 100, 5), close("w0", 11_000)];
allows("a document handed over", ...usedByFirst, open("w1", 11_001, 6));
allows("two documents in two workers", open("w0", 100, 5), open("w1", 200, 1, 1));
allows("a document opened again by its worker", ...usedByFirst, open("w0", 11_001, 5));
allows("a killed worker's document", open("w0", 100, 5), killWorker, open("w1", 11_005, 6));
finds("open-twice", "a document opened before it is saved", ...usedByFirst, open("w1", 10_999, 6));
finds("open-twice", "a stopped worker's document that is never closed", open("w0", 100, 5), stopWorker, open("w1", 12_000, 6));
finds("stale-handover", "a handover with the same number", ...usedByFirst, open("w1", 11_001, 5));
finds("stale-handover", "a lower number in the same worker", ...usedByFirst, open("w0", 11_001, 4));
finds("stale-handover", "no handover number", open("w0", 100, null));

const editAndSave = (...edits) => (s) => {
  s.request(200, 200, 201);
  s.record.documents = { savedAt: 50_000, edits: [edits] };
};
allows("a saved edit", editAndSave("c0#200"));
allows("an unsaved edit in a killed worker", open("w0", 100, 5), killWorker, editAndSave());
finds("edit-lost", "an acknowledged edit that is not saved", editAndSave("c1#200"));
finds("edit-lost", "an edit of a document that was closed before a crash", open("w0", 100, 5), close("w0", 300), killWorker, editAndSave());

const freezeNode = (s) => s.fault("freeze", "gw-2", 11_000);
finds("call-rejected", "a call rejects", freezeNode, (s) => s.call("fetchSockets", 10, "timeout"));
finds("call-hung", "a call is slow", freezeNode, (s) => s.call("fetchSockets", 5000));
finds("call-hung", "a call never returns", (s) => s.call("history"));
allows("history waits for a failover", freezeNode, (s) => s.call("history", 5000));
allows("a killed worker's call", killWorker, (s) => s.call("fetchSockets"));

test("coverage requires edits and refusals in the trials that test them", () => {
  const s = scene();
  const extra = () => ["saved edits", "refusals by a broken worker"].map((name) => coverage(s.record)[name]);
  assert.deepEqual(extra(), [undefined, undefined]);
  [routed, refusing(0)].forEach((change) => change(s));
  assert.deepEqual(extra(), [0, 0]);
  editAndSave("c0#200")(s);
  s.write("refused", 11_000);
  assert.deepEqual(extra(), [1, 1]);
});

test("coverage counts only what arrived", () => {
  const s = scene();
  s.receive(s.emit(2000, "history"));
  s.emit(3000);
  assert.deepEqual(Object.entries(coverage(s.record)).filter(([, count]) => count > 0), [["history", 1]]);
});

/** The list was right at 9 s. It then gets these events of c0, each as `[at, online]`. */
const stored = (...events) => (s) => {
  const all = [[200, true], ...events].map(([at, online]) => ({ user: "c0", online, source: "w0", at }));
  s.record.presence = { offlineAfter: 4000, events: all, comparisons: [{ at: 9000, missing: [], extra: [] }], visitors: [] };
};
const compared = (fields) => (s) => s.record.presence.comparisons.push({ at: 20_000, missing: [], extra: [], ...fields });
const returnsAt = (at) => (s) => (s.client.connections[1].at = at);

finds("not-listed", "a connected user who is not in the list", stored(), compared({ missing: ["c0"] }));
finds("ghost", "a user in the list who has left", stored(), compared({ extra: ["c9"] }));
finds("needless-event", "a repeated online in a deploy", stopWorker, stored([12_000, true]));
finds("needless-event", "an offline after a quick reconnect", recover, returnsAt(12_000), stored([15_000, false]));
finds("needless-event", "an event long after an absence", recover, stored([30_000, true]), compared());
finds("needless-event", "an event long after a crash", killWorker, stored([30_000, true]), compared());
allows("a repeated online after a crash", killWorker, stored([12_000, true]));
allows("offline and online for a long absence", recover, stored([15_000, false], [15_100, true]));

/** The node stops at 10.9 s, and the client notices that at this time. It is back a second later. */
const noticesStopAt = (at) => (s) => {
  s.reconnect(true, ["stop", "gw-0"]);
  s.first.endedAt = at;
  s.client.connections[1].at = at + 1000;
  s.resume({ at: at + 990 });
};
const lagsUntil = (to) => (s) => s.record.lags.push({ from: 11_000, to });
const noticesLate = [noticesStopAt(14_000), lagsUntil(14_000)];
const disconnect = (at, reason = "transport close", source = "w0") => (s) => s.write("disconnect", at, { reason, source });
const release = (at, source) => disconnect(at, "server shutting down", source);
const admit = (at, source) => (s) => s.resume({ at, source });
const offline = stored([15_000, false]);
allows("an absence whose start the clients' process has missed", ...noticesLate, disconnect(11_000), offline);
allows("an absence that the stop of a worker without resume starts", withoutResume, ...noticesLate, release(11_000), offline);
allows("an absence that starts in the worker to which the socket has moved", ...noticesLate, release(5000), admit(5100, "w2"), disconnect(11_000, undefined, "w2"), offline);
allows("an absence that starts during a move", ...noticesLate, release(10_950), disconnect(11_000), offline);
allows("an absence whose start the node has missed", recover, admit(14_990, "w1"), disconnect(14_980), offline);
allows("an absence whose start a killed worker has not recorded", ...noticesLate, killWorker, offline);
finds("needless-event", "an offline during a lag for a client that a stop has closed late", ...noticesLate, disconnect(13_900), offline);
finds("needless-event", "an offline during a lag without a recorded disconnect", ...noticesLate, offline);
finds("needless-event", "an offline during a lag for a socket that waits for a worker", ...noticesLate, release(11_000), offline);
finds("needless-event", "an offline during a lag for a socket that has moved", ...noticesLate, release(11_000), admit(11_100, "w2"), disconnect(13_900, undefined, "w2"), offline);
finds("needless-event", "an offline during a lag for a socket that its old worker ends", ...noticesLate, admit(5000, "w2"), disconnect(11_000), offline);
finds("needless-event", "an offline after a short absence despite a lag", noticesStopAt(12_000), lagsUntil(12_000), disconnect(11_000), offline);

/** A client recovers: a worker admits it at 12 s, but the clients' process is stalled until 15 s. */
const returnsUnnoticed = [recover, disconnect(11_000), admit(12_000, "w1"), lag(12_000, 15_000)];
const signInAt = (...times) => (s) => {
  s.record.presence.signIn = "event";
  for (const at of times) s.write("sign-in", at);
};
finds("needless-event", "an offline for a client whose return its process has missed", ...returnsUnnoticed, offline);
finds("needless-event", "an offline for a client whose return and move its process has missed", ...returnsUnnoticed, release(14_800, "w1"), admit(14_900, "w2"), offline);
allows("an absence during which the client gave up an attempt", ...returnsUnnoticed, disconnect(12_010, undefined, "w1"), admit(14_900, "w2"), offline);
allows("an absence until a late sign-in", ...returnsUnnoticed, offline, signInAt(110, 15_010));
allows("an absence of a client that has not signed in again", ...returnsUnnoticed, offline, signInAt(110));
finds("needless-event", "an offline after a quick sign-in", recover, returnsAt(12_000), admit(11_990, "w1"), offline, signInAt(110, 12_010));

test("a plan depends only on its seed, and has every kind of step", () => {
  const names = (seed) => randomPlan(seed, undefined, new Options(["--setup", "separate"]).setup()).map(({ name }) => name);
  assert.deepEqual(names(1), names(1));
  assert.notDeepEqual(names(1), names(2));
  assert.deepEqual(names(1).sort(), Object.keys(STEPS).sort());
});

test("a rollout plan replaces all workers before the nodes, with a traffic step after each replacement", () => {
  const thrice = (name) => Array(3).fill([name, "traffic"]).flat();
  assert.deepEqual(rolloutPlan("upgrade", ["worker", "node"], {}).map(({ name }) => name), [...thrice("upgrade-worker"), ...thrice("upgrade-node")]);
});

test("options expand into one trial for each level and order, and refuse what cannot work", () => {
  const trials = (words) => new Options(words).expand()?.flatMap(trials) ?? [new Options(words)];
  const found = trials(["--upgrade", "--setup", "separate", "--level", "default,both"]).map((options) => `${options.get("level")} ${options.get("order")}`);
  assert.deepEqual(found, ["default nodes-first", "default workers-first", "both nodes-first", "both workers-first"]);
  assert.deepEqual(trials(["--upgrade"]).map((options) => options.setup().separate), [false, true, true]);
  assert.throws(() => named(["break-link"], new Options([]).setup()), /needs --setup separate/);
  assert.throws(() => new Options(["--sign-in", "event"]).setup(), /does not resume/);
  assert.throws(() => new Options(["--own-recovery", "--language", "python"]).setup(), /needs Node.js/);
});
