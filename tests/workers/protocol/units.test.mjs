// The parts that need no node: room patterns, the relay, the recovery log, and the comparison of settings.

import assert from "node:assert/strict";
import { test } from "node:test";
import { matches } from "../../../worker/js/dist/adapter/rooms.js";
import { Relay } from "../../../worker/js/dist/link/relay.js";
import { Routes } from "../../../worker/js/dist/link/routes.js";
import { Log, parseToken } from "../../../worker/js/dist/upgrade/log.js";
import { differences } from "../../../worker/js/dist/settings.js";
import { frames } from "../../../worker/js/dist/wire/outbound.js";
import { argumentsOf, encodeValue, withId } from "../../../worker/js/dist/wire/packet.js";

test("a star matches any run of characters", () => {
  const matching = [
    ["*", ""],
    ["chat:*", "chat:"],
    ["a*b*c", "abbc"],
    ["a.b", "a.b"],
  ];
  const others = [
    ["chat:*", "chat"],
    ["a*a", "a"],
    ["a*b*b", "ab"],
    ["a.b", "axb"],
    ["a", "ab"],
  ];
  for (const [pattern, name] of matching) assert.ok(matches(pattern, name), `${pattern} ${name}`);
  for (const [pattern, name] of others) assert.ok(!matches(pattern, name), `${pattern} ${name}`);
});

/** A log with one entry for each name such as `A1`, ten seconds apart. */
function logOf(names, text = "") {
  const log = new Log();
  names.forEach(([worker, ...seq], index) => {
    log.add({ worker, seq: Number(seq.join("")), at: index * 10_000, packet: { text, attachments: [] } });
  });
  return log;
}

function missed(log, token, { gone = "", limits = {} } = {}) {
  const entries = log.missed(
    parseToken(token),
    (worker) => !gone.includes(worker),
    (worker) => limits[worker],
  );
  return entries?.map(({ worker, seq }) => worker + seq);
}

test("the log returns what follows a token, up to the node's token", () => {
  const log = logOf(["A1", "B1", "A2", "A2", "B2", "A3"]);
  assert.deepEqual(missed(log, "A-1.B-1"), ["A2", "B2", "A3"]);
  assert.deepEqual(missed(log, "A-1.B-1", { limits: { A: 2, B: 1 } }), ["A2"]);
});

test("the log refuses a node that is behind the client", () => {
  assert.equal(missed(logOf(["A1", "A2"]), "A-2", { limits: { A: 1 } }), undefined);
});

test("a worker that a token does not name began later or left earlier", () => {
  assert.deepEqual(missed(logOf(["A1", "B1", "B2"]), "A-1"), ["B1", "B2"]);
  assert.deepEqual(missed(logOf(["A1", "B1", "B2"]), "A-1", { gone: "B" }), ["B1", "B2"]);
  assert.deepEqual(missed(logOf(["B1", "A1", "A2"]), "A-1", { gone: "B" }), ["A2"]);
  assert.equal(missed(logOf(["B1", "A1", "B2"]), "A-1"), undefined);
});

test("the log refuses when an entry is missing, has expired or was dropped for its size", () => {
  assert.equal(missed(logOf(["A1", "A3"]), "A-1"), undefined);
  assert.equal(missed(logOf(["A1"]), "A-1", { limits: { A: 2 } }), undefined);
  const expired = logOf(["A1", "A2"]);
  expired.expire(1);
  assert.equal(missed(expired, "A-1"), undefined);
  const full = logOf(["A1", "A2", "A3", "A4"], "x".repeat(10_000_000));
  assert.equal(missed(full, "A-1"), undefined);
  assert.deepEqual(missed(full, "A-3"), ["A4"]);
  assert.equal(parseToken("an ordinary last argument"), undefined);
});

test("each option that differs from the node's is named", () => {
  const node = {
    path: "/socket.io/",
    cors_origins: ["https://a.example"],
    max_payload: 1 << 20,
    ping_interval_ms: 10_000,
    ping_timeout_ms: 20_000,
    allow_eio3: false,
  };
  assert.deepEqual(differences("/socket.io", { cors: { origin: "https://a.example" } }, node), []);
  const options = { pingInterval: 1, pingTimeout: 1, maxHttpBufferSize: 1, allowEIO3: true, cors: {}, cookie: true };
  assert.deepEqual(
    differences("/ws", options, node).map((sentence) => sentence.split(" ")[0]),
    ["path", "pingInterval", "pingTimeout", "maxHttpBufferSize", "allowEIO3", "cors.origin"],
  );
});

test("the relay delivers each message once, also if a later one was the first to arrive", () => {
  const got = [];
  const relay = new Relay((_sender, packet) => got.push(...argumentsOf(packet)));
  for (const serial of [3, 5, 1, 2, 2, 3, 4, 5]) relay.receive("peer", withId(encodeValue(serial), serial));
  assert.deepEqual(got, [3, 1, 2, 4, 5]);
});

test("the relay replies to a worker that no node has listed yet", () => {
  const sent = [];
  new Routes("own", { sendToAll: (frame) => sent.push(frame) }).reply("peer", encodeValue(1));
  assert.deepEqual(sent, [frames.relay("peer", encodeValue(1))]);
});
