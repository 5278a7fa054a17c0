// The HTTP API while one of three nodes stands still: every call is answered in time, and says what it could not hear.

import assert from "node:assert/strict";
import { after, afterEach, before, describe, test } from "node:test";
import { closeAll, connect, freshRoom, join, range } from "../support/client.mjs";
import { startCluster } from "../support/cluster.mjs";
import { freeze } from "../support/freeze.mjs";
import { until } from "../support/wait.mjs";

/** How long a node that does not answer is waited for, the next owner of a room, and what the rest may take on a busy machine. */
const [PATIENCE_MS, OWNER_MS, SLACK_MS] = [2_000, 5_000, 1_500];
const BACK_MS = 20_000;

describe("the HTTP API while the third of three nodes does not answer", () => {
  let cluster;
  before(async () => (cluster = await startCluster(3, ["--shards", "2"])));
  afterEach(closeAll);
  after(() => cluster?.stop());

  async function call(at, name, body, method) {
    const answer = await cluster.nodes[at].ask(`/api/${name}`, body && JSON.stringify(body), undefined, method);
    const text = await answer.text();
    assert.equal(answer.status, 200, `${name}: ${text}`);
    return JSON.parse(text);
  }
  const forget = (at, room) => call(at, `rooms/${room}/history`, undefined, "DELETE");

  /** A room that this node orders. */
  async function roomOf(name) {
    for (;;) {
      const room = freshRoom();
      // A slot that another room has opened has a replica, which would take over.
      const { ring, owner } = await call(0, `rooms/${room}`);
      if (ring.owner === name && owner === null) return room;
    }
  }

  /** Does it while the third node stands still, and waits until that is back; how long it took. */
  async function without(work) {
    const { pid } = cluster.nodes[2];
    freeze(pid);
    const start = performance.now();
    try {
      await work();
      return performance.now() - start;
    } finally {
      process.kill(pid, "SIGCONT");
      const alive = async (node) => (await node.cluster()).members.every(({ state }) => state === "alive");
      await until(async () => (await Promise.all(cluster.nodes.map(alive))).every(Boolean), BACK_MS, () => "the node to be back");
    }
  }

  test("what all are asked is answered without it, and says so", async () => {
    const [room, other, own] = [freshRoom(), await roomOf("gw-0"), await roomOf("gw-0")];
    const all = await Promise.all(cluster.nodes.map((node) => connect(node.url, { transports: ["websocket"] })));
    for (const socket of all) await join(socket, room);
    await call(0, "publish", { room: own, event: "news" });
    const { id } = all[2];
    const calls = {
      sockets: () => call(0, `sockets?room=${room}`),
      rooms: () => call(0, "rooms"),
      room: () => call(0, `rooms/${room}`),
      join: () => call(0, "join", { room, rooms: [other] }),
      leave: () => call(0, "leave", { room, rooms: [freshRoom()] }),
      disconnect: () => call(0, "disconnect", { socket: id }),
      emit: () => call(0, "emit", { socket: id, event: "news" }),
      "emit with ack": () => call(0, "emit", { socket: id, event: "news", ack: true, timeout_ms: 300 }),
      "delete history": () => forget(0, own),
    };
    let answers;
    const took = await without(async () => (answers = await Promise.all(Object.values(calls).map((make) => make()))));
    assert.ok(took < PATIENCE_MS + SLACK_MS, `took ${took} ms`);
    for (const [at, name] of Object.keys(calls).entries()) {
      assert.deepEqual([name, answers[at].partial, answers[at].silent], [name, true, ["gw-2"]]);
    }
    assert.deepEqual([answers[0].count, answers[3].sockets, answers[5].sockets], [2, 2, 0]);
  });

  test("sockets that cannot join a room in time are refused, and their nodes are not called silent", async () => {
    const room = freshRoom();
    for (const { url } of cluster.nodes.slice(0, 2)) await join(await connect(url, { transports: ["websocket"] }), room);
    const unused = await roomOf("gw-2");
    let answer;
    await without(async () => (answer = await call(0, "join", { room, rooms: [unused] })));
    assert.deepEqual(answer, { sockets: 2, refused: 2, partial: true, silent: ["gw-2"] });
  });

  test("what it alone could answer, the next owner of the room answers in time", async () => {
    const rooms = await Promise.all(range(0, 4).map(() => roomOf("gw-2")));
    const there = await connect(cluster.nodes[2].url, { transports: ["websocket"] });
    for (const room of rooms) {
      await join(there, room, { presence: true });
      await call(0, "publish", { room, event: "news", args: [1] });
    }
    // Only a replica that is in sync takes over.
    for (const room of rooms) await until(async () => (await call(0, `rooms/${room}`)).replica_whole, BACK_MS, () => `two copies of ${room}`);
    let answers;
    const took = await without(async () => {
      answers = await Promise.all([
        call(0, "publish", { room: rooms[0], event: "news", args: [2] }),
        call(1, `rooms/${rooms[1]}/history`),
        call(0, `rooms/${rooms[2]}/presence`),
        forget(1, rooms[3]),
      ]);
    });
    assert.ok(took < OWNER_MS + 2 * SLACK_MS, `took ${took} ms`);
    const [place, history, present, forgotten] = answers;
    assert.ok(place.offset > 0);
    assert.deepEqual(history.items.map(({ args }) => args), [[1]]);
    assert.ok(present.partial, "whoever is there is with the node that is silent");
    assert.ok(forgotten.epoch !== place.epoch);
  });
});
