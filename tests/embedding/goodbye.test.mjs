// Whoever says goodbye and then sends a client away is heard in that order, though the two go over different nodes: here the
// goodbye has the longer way.

import assert from "node:assert/strict";
import { once } from "node:events";
import { after, afterEach, before, describe, test } from "node:test";
import { MODES, closeAll, connect, freshRoom, gets, join, range, received } from "../support/client.mjs";
import { startCluster } from "../support/cluster.mjs";
import { until } from "../support/wait.mjs";

const DELAY_MS = 60;
const WAIT_MS = 20_000;
const TURNS = 4;

describe("orders on three nodes, the second of which is far from the first", () => {
  let cluster;
  /** Each is for one test, or one turn of it. */
  const rooms = [];
  before(async () => {
    cluster = await startCluster(3, ["--shards", "2"], {}, undefined, 7);
    while (rooms.length < 2 * 3 * TURNS + 2) await Promise.all(range(0, 20).map(findRoom));
    // Either may have dialled the other: the link leads over the line of the one that was.
    const [first, second] = cluster.lines;
    first.set({ delay: DELAY_MS, only: second.target });
    second.set({ delay: DELAY_MS, only: first.target });
    const far = async () => (await cluster.nodes[0].cluster()).links.find(({ node }) => node === "gw-1").rtt_us > DELAY_MS * 1_000;
    await until(far, WAIT_MS * 2, () => "the line to be long");
  });
  afterEach(closeAll);
  after(() => cluster?.stop());

  async function call(at, name, body) {
    const answer = await cluster.nodes[at].ask(`/api/${name}`, body && JSON.stringify(body));
    const text = await answer.text();
    assert.equal(answer.status, 200, `${name}: ${text}`);
    return JSON.parse(text);
  }

  /** Keeps a room if the first node orders it and the third one copies it: the second hears a message when others have its answer. */
  async function findRoom() {
    const room = freshRoom();
    const { ring } = await call(0, `rooms/${room}`);
    if (ring.owner === "gw-0" && ring.replica === "gw-2") rooms.push(room);
  }

  /** A member on the second node. */
  async function member(room, options = MODES["websocket only"]) {
    const socket = await connect(cluster.nodes[1].url, options);
    await join(socket, room);
    return Object.assign(socket, { news: received(socket, "news") });
  }
  const gone = (socket) => once(socket, "disconnect", { signal: AbortSignal.timeout(WAIT_MS) });

  for (const [mode, options] of Object.entries(MODES)) {
    for (const close of [false, true]) {
      test(`a client hears why it is sent away, ${close ? "with its connection" : "out of the namespace"}, ${mode}`, async () => {
        for (let n = 0; n < TURNS; n += 1) {
          const room = rooms.pop();
          const socket = await member(room, options);
          const away = gone(socket);
          await call(2, "publish", { room, event: "news", args: ["goodbye"] });
          const whom = n % 2 === 0 ? { room } : { socket: socket.id };
          assert.deepEqual(await call(2, "disconnect", { ...whom, close }), { sockets: 1, partial: false });
          await away;
          assert.deepEqual(socket.news, ["goodbye"]);
        }
      });
    }
  }

  test("whoever is taken out of a room has heard what was acknowledged before, and nothing that came later", async () => {
    const room = rooms.pop();
    const [leaves, stays] = [await member(room), await member(room)];
    await call(2, "publish", { room, event: "news", args: ["before"] });
    await call(2, "leave", { socket: leaves.id, rooms: [room] });
    await call(2, "publish", { room, event: "news", args: ["after"] });
    await gets(stays.news, 2);
    assert.deepEqual(leaves.news, ["before"]);
  });

  test("whoever is taken into a room hears what comes from then on", async () => {
    const room = rooms.pop();
    const [stays, comes] = [await member(room), await member(freshRoom())];
    await call(2, "publish", { room, event: "news", args: ["before"] });
    await call(2, "join", { socket: comes.id, rooms: [room] });
    await call(2, "publish", { room, event: "news", args: ["after"] });
    await gets(stays.news, 2);
    assert.deepEqual(comes.news, ["after"]);
  });

  test("what one socket was sent through one node comes before an order through another", async () => {
    const socket = await member(freshRoom());
    const away = gone(socket);
    // They fill the line: an order would pass them.
    const all = Array.from({ length: 40 }, (_, n) => ({ socket: socket.id, event: "news", args: [n, "x".repeat(5_000)] }));
    await Promise.all(all.map((one) => call(0, "emit", one)));
    await call(2, "disconnect", { socket: socket.id });
    await away;
    assert.equal(socket.news.length, all.length);
  });
});
