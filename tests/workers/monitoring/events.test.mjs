// The metrics by event name, with a real application on two nodes.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { starling } from "../../support/cluster.mjs";
import { connect, eventually, range, received, sharedNodes, startWorker } from "../../support/workers/harness.mjs";

/** @param {{ buckets: number[] } | undefined} times */
const count = (times) => times?.buckets.reduce((sum, each) => sum + each);
/** @param {number} ms */
const block = (ms) => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);

describe("events by name", () => {
  const nodes = sharedNodes(2, "server.shards = 2");

  /** @param {(socket: import("socket.io").Socket) => void} onConnection */
  const serve = (onConnection) => startWorker(nodes, (io) => io.on("connection", onConnection));

  /**
   * Resolves to the rows of both nodes by name, once they meet the condition.
   * @param {(rows: Record<string, any>) => unknown} holds
   */
  async function rowsWhen(holds) {
    let rows;
    await eventually(async () => {
      const { events, missing_nodes: missing } = await (await nodes[1].ask("/api/events?total=true")).json();
      rows = Object.fromEntries(events.map((row) => [row.event, row]));
      return missing.length === 0 && holds(rows);
    }).catch(() => assert.fail(`${holds} in ${JSON.stringify(rows)}`));
    return rows;
  }

  test("both directions have counts, bytes and the time to the ack", async () => {
    const { io } = await serve((socket) => {
      socket.on("save", (text, ack) => socket.broadcast.emit("saved", text) && setTimeout(ack, 40));
    });
    const clients = [await connect(nodes[0]), await connect(nodes[0]), await connect(nodes[1], { transports: ["polling"] })];
    for (const client of clients) client.on("confirm", (ack) => setTimeout(ack, 40));
    for (const client of clients) await client.emitWithAck("save", "abc");
    await io.timeout(60_000).emitWithAck("confirm");
    await io.sockets.sockets.get(clients[0].id).emitWithAck("confirm");

    const { save, saved, confirm } = await rowsWhen((rows) => rows.saved?.sent.count === 6 && rows.confirm?.sent.count === 4);
    assert.deepEqual([save.received.count, count(save.received.acks), count(confirm.sent.acks)], [3, 3, 4]);
    assert.deepEqual([save.received.bytes, saved.sent.bytes], [3 * '["save","abc"]'.length, 6 * '["saved","abc"]'.length]);
    assert.ok(save.received.acks.micros > 90_000 && confirm.sent.acks.micros > 120_000);
    assert.equal(await nodes[0].metric("starling_event_ack_seconds_count", { event: "save", direction: "received" }), 2);
  });

  test("each kind of handler is timed, and a blocked worker is named", async () => {
    const handlers = { blocks: () => block(300), awaits: async () => void (await sleep(300)), returns: () => sleep(300) };
    const worker = await serve((socket) => Object.entries(handlers).forEach((entry) => socket.on(...entry)));
    const client = await connect(nodes[0]);
    assert.deepEqual(worker.io.sockets.sockets.get(client.id).rawListeners("awaits"), [handlers.awaits]);
    for (const name in handlers) client.emit(name);

    const rows = await rowsWhen((rows) => Object.keys(handlers).every((name) => count(rows[name]?.handler) === 1));
    for (const name in handlers) assert.ok(rows[name].handler.micros > 250_000, name);
    await eventually(async () => (await nodes[1].metric("starling_worker_blocked_seconds_total", { worker: worker.starling.id })) > 0.2);
    // `top` shows the last minute only up to the last whole second, so wait until that includes the event.
    await eventually(async () => (await (await nodes[0].ask("/api/events")).json()).events.some((row) => row.event === "blocks" && row.handler.micros > 0));
    const { stdout } = await promisify(execFile)(starling(), ["top", "--admin", nodes[0].admin]);
    assert.match(stdout, /^blocks +1 +0 +10 +- +- +\d{3,}ms/m);
    assert.match(stdout, new RegExp(`^${worker.starling.id} .* \\d+\\.\\ds `, "m"));
  });

  test("a client's invented names get no series, although a catch-all listener broadcasts them", async () => {
    await serve((socket) => socket.onAny((name) => socket.nsp.emit(name)).on("real", () => socket.emit("reply")));
    const [inventor, other] = [await connect(nodes[0]), await connect(nodes[1])];
    // The second node has to check the first names with its peer. The rest are too many for that.
    let total = 0;
    for (const size of [5, 300]) {
      for (const number of range(size, total)) inventor.emit(`invented-${number}`);
      total += size;
      await rowsWhen((rows) => rows["(other)"]?.received.count === total && rows["(other)"].sent.count === 2 * total);
    }
    inventor.emit("real");
    await eventually(() => received(other, "real").length === 1);
    await rowsWhen((rows) => rows.real?.received.count === 1 && rows.reply?.sent.count === 1);
    for (const node of nodes) assert.doesNotMatch(await (await node.ask("/metrics")).text(), /invented/);
  });
});
