// A session moves to the instance that receives its WebSocket, unless the application's handshake checks (guards) could
// notice that.

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { WAIT_MS } from "../../support/service/service.mjs";
import { pause, until } from "../../support/wait.mjs";
import { startPair, upgraded } from "./pair.mjs";

await isolate();

const headers = (extraHeaders) => ({ extraHeaders });
const echo = (socket, text) => socket.timeout(WAIT_MS).emitWithAck("echo", text);

/** The request properties that differed between the instances, and that `status` names as the reason for relaying. */
async function differing(instance) {
  let names;
  const areNamed = async () => (names = /another result for (.*)\. Remedy: .*move_ignored_properties/.exec((await instance.command(["status"])).stdout)?.[1]);
  await until(areNamed, WAIT_MS, () => "status to name a property");
  return names;
}

/** Returns the cookie of a new session. */
async function signIn({ url }, user) {
  return (await fetch(`${url}/?user=${user}`)).headers.get("set-cookie").split(";")[0];
}

test("without handshake checks every session moves, and the metrics count it once", async (t) => {
  const { a, open, check, metric, log } = await startPair(t, "node", {});
  const COUNTERS = ["connections_opened_total", "worker_handshakes_total", "connections_closed_total", "disconnects_total"];
  const counters = () => Promise.all(COUNTERS.map(metric));
  const count = (expected) => until(async () => (await metric("connections")) === expected, WAIT_MS, () => `${expected} connections`);
  await count(0);
  const before = await counters();
  const ann = await check({ auth: { name: "ann" }, query: { room: "7" }, ...headers({ authorization: "x" }) }, { instance: "b", room: "7" });
  assert.deepEqual((await counters()).map((value, index) => value - before[index]), [1, 1, 0, 0]);
  assert.deepEqual([log(), await metric("connections")], [["use ann"], 1]);

  // The node delays these polling requests for up to a second, until the WebSocket has moved the session to `b`. It
  // then forwards them there.
  const requestsAfter = pause(500);
  const early = open({ requestsAfter, upgradeAfter: requestsAfter.then(() => pause(100)) });
  const replies = Promise.all(["one", "two"].map((text) => echo(early, text)));
  assert.deepEqual([(await upgraded(early)).you, await replies], [{ instance: "b" }, ["one", "two"]]);

  // A client whose upgrade fails after the move goes on polling through both instances.
  const poller = open({ onWebSocket: (connection) => connection.destroy() });
  const large = "x".repeat(300_000);
  for (const text of ["a", large, "b", large]) assert.ok((await echo(poller, text)) === text);
  assert.deepEqual([poller.you, poller.io.engine.transport.name], [{ instance: "b" }, "polling"]);
  poller.disconnect();
  await count(2);

  // If a WebSocket arrives after the node has served the session's polling requests, it is relayed instead.
  let release;
  const slow = open({ requestsAfter: true, upgradeAfter: new Promise((resolve) => (release = resolve)) }).on("connect", () => release());
  assert.deepEqual((await upgraded(slow)).you, { instance: "a" });
  const { stdout } = await a.command(["status"]);
  assert.match(stdout, /relayed between nodes: 1 of 3 WebSockets \(33 %\)\n {2}1 because the session was in use.*sticky sessions/);

  const ended = once(slow, "disconnect");
  await a.stop();
  await ended;
  assert.deepEqual([await echo(ann, "here"), await echo(early, "here")], ["here", "here"]);
});

test("with middleware a session moves only if both instances find the same user", async (t) => {
  const { a, check, log } = await startPair(t, "node", { GUARDS: "files" });
  const cookie = await signIn(a, "ann");
  await check(headers({ cookie, "x-log": "1" }), { instance: "a", user: "ann" }, "identity");
  assert.equal(await differing(a), '"headers.x-log", "id"');
  await check(headers({ cookie }), { instance: "b", user: "ann" });
  await check({}, { instance: "b" });
  await check(headers({ "x-visit": "1" }), { instance: "a" }, "cookie");
  await check(headers({ cookie, "x-fault": "b=refuse" }), { instance: "a", user: "ann" }, "identity");
  await check({ query: { ticket: "one" } }, { instance: "a", user: "one" }, "ticket");
  await check(headers({ "x-ticket": "two" }), { instance: "a", user: "two" }, "ticket");
  await check(headers({ "x-fault": "b=slow" }), { instance: "a" }, "unavailable");
  assert.deepEqual(log().filter((line) => !line.startsWith("use")), ["checked one", "checked two"]);
});

test("a session moves although the properties in move_ignored_properties differ, but not if others do", async (t) => {
  const { a, check } = await startPair(t, "node", { GUARDS: "memory", STARLING_CLUSTER__MOVE_IGNORED_PROPERTIES: "id,headers.x-log" });
  await check(headers({ "x-log": "1" }), { instance: "b" });
  await check(headers({ "x-log": "1", "x-fault": "b=refuse" }), { instance: "a" }, "identity");
  await check(headers({ "x-log": "1", cookie: await signIn(a, "ann") }), { instance: "a", user: "ann" }, "identity");
  assert.equal(await differing(a), '"session", "sessionID"');
  await check(headers({ "x-log": "1", "x-fault": "b=admin" }), { instance: "a" }, "identity");
  assert.equal(await differing(a), '"role\\u{1b}\ufffd"');
});

test("a session on an HTTPS server moves, and its socket keeps the TLS properties", async (t) => {
  const { check } = await startPair(t, "node", {}, { tls: true });
  await check({ query: { room: "7" } }, { instance: "b", room: "7", certificate: {} });
});

test("a repeated handshake counts against workers.connect_rate", async (t) => {
  const RATE = 4;
  const { b, open, log } = await startPair(t, "node", { GUARDS: "counter" }, { ofB: { STARLING_WORKERS__CONNECT_RATE: String(RATE) } });
  const start = Date.now();
  const sockets = await Promise.all([...Array(12).keys()].map(() => upgraded(open())));
  await b.connect();
  const times = log().filter((line) => line.startsWith("handshake b")).map((line) => Number(line.split(" ")[2]));
  // After a burst of two, the handshakes on `b` must keep to the rate. A slow machine only delays them, which passes.
  assert.ok(times.every((time, index) => time - start >= ((index - 2) * 1000) / RATE), `${times.map((time) => time - start)}`);
  assert.ok(sockets.some(({ you }) => you.instance === "b"));
});

for (const language of ["node", "python"]) {
  test(`while polls are sticky and only WebSockets reach another instance, a session without a shared store does not move (${language})`, async (t) => {
    const { check, crossPolls } = await startPair(t, language, { SERVER: "asgi" }, { sticky: true });
    for (let n = 0; n < 3; n++) await check({}, { instance: "a" }, "sticky_polls");
    await crossPolls();
    await check({}, { instance: "b" });
  });
}

test("while polls are sticky, a session moves only if both instances load its user from their session store", async (t) => {
  const { a, check } = await startPair(t, "node", { GUARDS: "files" }, { sticky: true });
  await check(headers({ cookie: await signIn(a, "ann") }), { instance: "b", user: "ann" });
  await check(headers({ cookie: "connect.sid=unknown" }), { instance: "a" }, "sticky_polls");
});

test("with in-memory sessions and move_sessions = always, no user becomes a guest, and failed moves pause the attempts", async (t) => {
  const { a, check, log } = await startPair(t, "node", { GUARDS: "memory", STARLING_CLUSTER__MOVE_SESSIONS: "always" });
  await check({ query: { room: "7" } }, { instance: "b", room: "7" });
  await check({ query: { ticket: "one" } }, { instance: "a", user: "one" }, "identity");
  const cookie = await signIn(a, "ann");
  for (let n = 0; n < 7; n++) await check(headers({ cookie }), { instance: "a", user: "ann" }, "identity");
  await check({ query: { ticket: "two" } }, { instance: "a", user: "two" }, "identity");
  assert.deepEqual(log().filter((line) => !line.startsWith("use")), ["checked one", "checked one", "checked two"]);
});

for (const [mode, instance, cause, calls] of [["auto", "a", "allow_request", 1], ["always", "b", undefined, 2], ["never", "a", "disabled", 1]]) {
  test(`allowRequest runs ${calls} time(s) with move_sessions = "${mode}"`, async (t) => {
    const { check, log } = await startPair(t, "node", { GUARDS: "allowRequest", STARLING_CLUSTER__MOVE_SESSIONS: mode });
    await check({}, { instance }, cause);
    assert.equal(log().filter((line) => line === "allowRequest").length, calls);
  });
}

test("a request listener of the HTTP server counts as a handshake check, and differing ping intervals prevent a move", async (t) => {
  const { check } = await startPair(t, "node", { GUARDS: "listener" }, { ofB: { PING_INTERVAL: "60000" } });
  await check(headers({ authorization: "x" }), { instance: "a" }, "ticket");
  await check({}, { instance: "a" }, "version");
});

for (const [SERVER, requestId, user] of [["threading", "request_id", "user"], ["asgi", "state.request_id", "scope.user"], ["aiohttp", "request.request_id", "request.user"]]) {
  test(`without middleware every session moves (Python, ${SERVER})`, async (t) => {
    const { check } = await startPair(t, "python", { SERVER });
    await check({ query: { ticket: "one" }, ...headers({ authorization: "x" }) }, { instance: "b" });
  });

  test(`with middleware a session moves only if both instances find the same user (Python, ${SERVER})`, async (t) => {
    const { a, check, log } = await startPair(t, "python", { SERVER, GUARDS: "middleware", STARLING_CLUSTER__MOVE_IGNORED_PROPERTIES: requestId });
    await check(headers({ cookie: "known=all" }), { instance: "b", user: "ann" });
    await check(headers({ cookie: "known=a" }), { instance: "a", user: "ann" }, "identity");
    await check(headers({ cookie: "known=b" }), { instance: "a" }, "identity");
    assert.equal(await differing(a), `"${user}"`);
    await check({ query: { ticket: "one" } }, { instance: "a", user: "one" }, "ticket");
    assert.deepEqual(log(), ["checked one"]);
  });
}
