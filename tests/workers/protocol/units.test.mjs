// The parts that need no node: room patterns, the relay, and the comparison of settings.

import assert from "node:assert/strict";
import { test } from "node:test";
import { matches } from "../../../worker/js/dist/adapter/rooms.js";
import { Relay } from "../../../worker/js/dist/link/relay.js";
import { Routes } from "../../../worker/js/dist/link/routes.js";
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
