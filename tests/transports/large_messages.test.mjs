// With a raised `socketio.max_payload`, large messages pass both transports, forwarding, the mesh and history.
//
// `LARGE_MESSAGE_BYTES=100000000` runs the same tests at the full size, which needs a release binary.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { test } from "node:test";
import { Fetch } from "socket.io-client";
import { connect, join, received } from "../support/client.mjs";
import { withNodes } from "../support/configured.mjs";
import { scatter } from "../support/scatter.mjs";
import { until } from "../support/wait.mjs";

const BYTES = Number(process.env.LARGE_MESSAGE_BYTES ?? 17_000_000);
const WAIT_MS = 120_000;
// Decoding blocks this process for seconds, during which it cannot close its idle connections before the node does.
const SETTINGS = `socketio.max_payload = "${Math.ceil(BYTES / 1e6) + 1}MB"\nlimits.header_timeout = "10m"`;
// Node's default polling transport copies the whole response for every chunk, which takes minutes at the full size.
const TRANSPORTS = ["websocket", Fetch];
const text = randomBytes(BYTES / 2).toString("hex");

/** Connects a client of each transport to each URL. The first client of each transport publishes, and all receive both messages. */
async function exchange(urls, target = { room: "r" }) {
  const sockets = [];
  for (const url of urls) for (const transport of TRANSPORTS) sockets.push(await connect(url, { transports: [transport] }));
  await Promise.all(sockets.map((socket) => join(socket, "r")));
  const lists = sockets.map((socket) => received(socket, "m"));
  for (const [n, socket] of sockets.slice(0, 2).entries()) {
    const reply = await socket.timeout(WAIT_MS).emitWithAck("room:publish", { ...target, event: "m", args: [text], echo: true });
    assert.equal(reply.ok, true, JSON.stringify(reply));
    await until(() => lists.every((list) => list.length > n), WAIT_MS, () => `message ${n}: ${lists.map((list) => list.length)}`);
  }
  assert.ok(lists.every((list) => list.length === 2 && list.every((got) => got === text)));
  return sockets;
}

test("one node delivers them on both transports", () => withNodes(1, SETTINGS, ([node]) => exchange([node.url])));

test("a broadcast to the namespace reaches every node, also through forwarded requests", () =>
  withNodes(2, SETTINGS, async (nodes) => {
    const proxy = await scatter(nodes);
    try {
      await exchange([proxy.url, nodes[1].url], {});
    } finally {
      await proxy.close();
    }
  }));

test("a cluster forwards, replicates and delivers them, and serves them from history", () =>
  withNodes(3, SETTINGS, async (nodes) => {
    const proxy = await scatter(nodes);
    try {
      const sockets = await exchange([proxy.url, ...nodes.map(({ url }) => url)]);
      for (const socket of sockets.filter((_, index) => index % 2 === 0)) {
        const { items } = await socket.timeout(WAIT_MS).emitWithAck("room:history", { room: "r", limit: 1 });
        assert.ok(items?.[0]?.args[0] === text, "history does not hold the message");
      }
    } finally {
      await proxy.close();
    }
  }));
