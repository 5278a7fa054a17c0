// Clients come back to their sessions: each case in which others say `recovered: false`, and each in which we must.

import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join as path } from "node:path";
import { after, before, describe, test } from "node:test";
import parser from "socket.io-msgpack-parser";
import { closeAll, connect, done, freshRoom, join, publish, range } from "../support/client.mjs";
import { startCluster } from "../support/cluster.mjs";
import { Guest, Way, whyAnew } from "../support/returning.mjs";
import { onClusters } from "../support/suite.mjs";
import { pause, until } from "../support/wait.mjs";

/** Everybody may. In `/brief` sessions last a second, and in `/off` there are none. */
const RULES = `
[limits]
messages_per_second = 0
joins_per_second = 0
bytes_per_second = "0B"
per_ip = 0
per_ip_rate = 0

[[namespace]]
name = "/"
recovery = "always"
history = {size = 0}
allow_join = "anonymous"
allow_publish = "anonymous"

[[namespace]]
name = "/brief"
recovery = "always"
recovery_window = "1s"
history = {size = 0}
allow_join = "anonymous"
allow_publish = "anonymous"

[[namespace]]
name = "/off"
allow_join = "anonymous"
`;

const MODES = {
  websocket: { transports: ["websocket"] },
  polling: { transports: ["polling"] },
  msgpack: { transports: ["websocket"], parser },
};

for (const size of [1, 3]) {
  describe(`recovery, ${size} process(es)`, () => {
    let cluster;
    let speaker;
    const ways = [];
    before(async () => {
      cluster = await startCluster(size);
      speaker = await connect(cluster.nodes.at(-1).url);
    });
    after(async () => {
      closeAll();
      ways.forEach((way) => way.close());
      await cluster?.stop();
    });

    const other = () => cluster.nodes[1 % size].url;

    /** A client in a room, on a way of its own. */
    async function guest(options = MODES.websocket) {
      const way = await Way.to(cluster.nodes[0].url);
      const one = await Guest.at(way.url, options);
      ways.push(way);
      const room = freshRoom();
      await join(one.socket, room);
      return { way, one, room };
    }

    async function say(room, from, to, more = {}) {
      for (const n of range(from, to)) await publish(speaker, room, "m", [n], more);
    }

    /** It has a session of its own the second time, and the log and the figures say why. */
    async function begunAnew(one, why) {
      const { recovered, id } = await one.connected(2);
      assert.equal(recovered, false, why);
      assert.notEqual(id, one.connects[0].id);
      assert.equal(await whyAnew(cluster.nodes, id), why);
      const counts = await Promise.all(cluster.nodes.map((node) => node.metric("starling_recoveries_total", { result: why })));
      assert.ok(counts.some((count) => count > 0), `no ${why} is counted`);
    }

    const has = (one, count) =>
      until(() => one.values("m").length >= count, 8_000, () => `${count} messages, got ${one.values("m").length}`);

    for (const [mode, options] of Object.entries(MODES)) {
      test(`what was missed comes once, in order, behind the CONNECT (${mode})`, async () => {
        const { way, one, room } = await guest(options);
        await say(room, 0, 5);
        await has(one, 5);
        const { id } = one.connects[0];
        // A poll is waiting by then: one that was not sent yet would go to the other node, and nothing would be lost.
        await pause(100);
        await until(() => way.pairs.size > 0, 8_000, () => "an open connection");
        way.turn(other());
        way.cut();
        await say(room, 5, 40);
        const back = await one.connected(2);
        assert.deepEqual([back.recovered, back.id], [true, id]);
        await say(room, 40, 45);
        await has(one, 45);
        assert.deepEqual(one.values("m"), range(0, 45));
        assert.equal(back.at, 5, "CONNECT comes before what was missed");
      });
    }

    test("it comes back although no event ever came", async () => {
      const { way, one, room } = await guest();
      way.cut();
      assert.equal((await one.connected(2)).recovered, true);
      await say(room, 0, 3);
      await has(one, 3);
      assert.deepEqual(one.values("m"), range(0, 3));
    });

    test("it comes back to a quiet room and misses nothing that came meanwhile to one it never heard", async () => {
      const { way, one, room } = await guest();
      await say(room, 0, 2);
      await has(one, 2);
      const quiet = freshRoom();
      await join(one.socket, quiet);
      way.turn(other());
      way.cut();
      await publish(speaker, quiet, "q", ["first"]);
      assert.equal((await one.connected(2)).recovered, true);
      await until(() => one.values("q").length > 0, 8_000, () => "what came to the quiet room");
      assert.deepEqual([one.values("m"), one.values("q")], [range(0, 2), ["first"]]);
    });

    test("it comes back although the last event was volatile and ended with a string", async () => {
      const { way, one, room } = await guest();
      await say(room, 0, 2);
      await publish(speaker, room, "v", ["a", "trailing string"], { volatile: true });
      await until(() => one.values("v").length === 1, 8_000, () => "the volatile message");
      way.cut();
      await say(room, 2, 4);
      assert.equal((await one.connected(2)).recovered, true);
      await has(one, 4);
      assert.deepEqual(one.values("m"), range(0, 4));
    });

    test("it comes back before its old socket is noticed dead, which is closed", async () => {
      const { way, one, room } = await guest();
      await say(room, 0, 2);
      await has(one, 2);
      way.turn(other());
      way.lose();
      await say(room, 2, 4);
      assert.equal((await one.connected(2)).recovered, true);
      await say(room, 4, 6);
      await has(one, 6);
      await pause(100);
      assert.deepEqual(one.values("m"), range(0, 6));
      const ends = () => Promise.all(cluster.nodes.map((node) => node.metric("starling_connections_closed_total", { reason: "server_close" })));
      await until(async () => (await ends()).some((count) => count > 0), 8_000, () => "the old connection to be closed");
    });

    test("it comes back a second and a third time", async () => {
      const { way, one, room } = await guest();
      for (const round of range(0, 4)) {
        await say(room, 10 * round, 10 * round + 5);
        if (round % 2 === 0) await has(one, 10 * round + 5);
        way.turn(cluster.nodes[(round + 1) % size].url);
        way.cut();
        await say(room, 10 * round + 5, 10 * round + 10);
        assert.equal((await one.connected(round + 2)).recovered, true, `time ${round + 1}`);
      }
      await has(one, 40);
      assert.deepEqual(one.values("m"), range(0, 40));
      assert.equal(new Set(one.connects.map(({ id }) => id)).size, 1);
    });

    test("several rooms come back each in its order, and one that was left does not", async () => {
      const { way, one, room } = await guest();
      const second = freshRoom();
      const left = freshRoom();
      for (const name of [second, left]) await join(one.socket, name);
      for (const name of [room, second, left]) await publish(speaker, name, name, [0]);
      await until(() => one.got.length === 3, 8_000, () => "one of each");
      await done(one.socket, "room:leave", { room: left });
      way.turn(other());
      way.cut();
      for (const n of range(1, 20)) for (const name of [room, second, left]) await publish(speaker, name, name, [n]);
      assert.equal((await one.connected(2)).recovered, true);
      await until(() => one.got.length >= 41, 8_000, () => `all, got ${one.got.length}`);
      assert.deepEqual([one.values(room), one.values(second), one.values(left)], [range(0, 20), range(0, 20), [0]]);
    });

    test("what came to a room while it was out of it is not given", async () => {
      const { way, one, room } = await guest();
      await say(room, 0, 3);
      await has(one, 3);
      await done(one.socket, "room:leave", { room });
      await say(room, 3, 6);
      await join(one.socket, room);
      way.turn(other());
      way.cut();
      await say(room, 6, 8);
      assert.equal((await one.connected(2)).recovered, true);
      await has(one, 5);
      assert.deepEqual(one.values("m"), [0, 1, 2, 6, 7]);
    });

    test("own messages, and those that leave it out, are not given again", async () => {
      const { way, one, room } = await guest();
      const { id } = one.socket;
      await say(room, 0, 1);
      await has(one, 1);
      // Behind the last that it was given: among what it missed, but for the exception.
      await publish(one.socket, room, "m", ["own"]);
      way.cut();
      await say(room, 1, 2);
      const back = await one.connected(2);
      assert.deepEqual([back.recovered, back.id], [true, id]);
      await has(one, 2);
      assert.deepEqual(one.values("m"), [0, 1]);
    });

    test("who said goodbye begins anew", async () => {
      const { one, room } = await guest();
      await say(room, 0, 1);
      await has(one, 1);
      one.socket.disconnect();
      // Another connection could overtake the goodbye.
      const hasLeft = async () => (await (await cluster.nodes[0].ask(`/api/sockets?room=${room}`)).json()).count === 0;
      await until(hasLeft, 8_000, () => "the node to remove the socket");
      await pause(300);
      one.socket.connect();
      await begunAnew(one, "ended");
    });

    test("a token that nobody gave out begins anew, and so does a session that never was", async () => {
      for (const [why, forged] of [["bad_token", { offset: "garbage" }], ["unknown", { pid: "AAAAAAAAAAAAAAAAAAAAAA" }]]) {
        const { way, one, room } = await guest();
        await say(room, 0, 1);
        await has(one, 1);
        one.socket.auth = { recovery: true, ...forged };
        way.cut();
        await begunAnew(one, why);
      }
    });

    test("more than a session is given begins anew", async () => {
      const { way, one, room } = await guest();
      const rooms = [room, freshRoom(), freshRoom()];
      for (const name of rooms.slice(1)) await join(one.socket, name);
      way.close();
      const big = "x".repeat(100_000);
      for (const n of range(0, 45)) await publish(speaker, rooms[n % 3], "m", [big]);
      const again = await Way.to(other());
      ways.push(again);
      one.socket.io.uri = again.url;
      await begunAnew(one, "too_much");
    });

    test("who is in more rooms than a session can have begins anew", async () => {
      const { way, one } = await guest();
      await Promise.all(range(0, 32).map(() => join(one.socket, freshRoom())));
      way.cut();
      await begunAnew(one, "too_many_rooms");
    });

    test("who does not ask gets no private id and no token", async () => {
      const { socket } = await Guest.at(cluster.nodes[0].url, { auth: {}, ...MODES.websocket });
      const room = freshRoom();
      await join(socket, room);
      const all = [];
      socket.onAny((...args) => all.push(args));
      await say(room, 0, 1);
      await until(() => all.length > 0, 8_000, () => "the message");
      assert.deepEqual(all, [["m", 0]]);
      assert.equal(socket._pid, undefined);
      socket.disconnect();
    });
  });
}

describe("recovery by configuration", () => {
  const folder = mkdtempSync(path(tmpdir(), "starling-recovery-"));
  let cluster;
  let way;
  before(async () => {
    const file = path(folder, "starling.toml");
    writeFileSync(file, RULES);
    cluster = await startCluster(1, ["--config", file]);
    way = await Way.to(cluster.nodes[0].url);
  });
  after(async () => {
    closeAll();
    way?.close();
    await cluster?.stop();
    rmSync(folder, { recursive: true, force: true });
  });

  test("everybody can come back where that is so always, also where rooms show no past", async () => {
    const speaker = await connect(cluster.nodes[0].url);
    const guest = await Guest.at(way.url, { auth: {}, ...MODES.websocket });
    const room = freshRoom();
    await join(guest.socket, room);
    way.cut();
    for (const n of range(0, 30)) await publish(speaker, room, "m", [n]);
    assert.equal((await guest.connected(2)).recovered, true);
    await until(() => guest.values("m").length === 30, 8_000, () => `30 messages, got ${guest.values("m").length}`);
    assert.deepEqual(guest.values("m"), range(0, 30));
  });

  test("who is away longer than the window begins anew, and is not given half of it", async () => {
    const speaker = await connect(cluster.nodes[0].url, {}, "/brief");
    const guest = await Guest.at(`${way.url}/brief`, { ...MODES.websocket, reconnectionDelay: 3_500, reconnectionDelayMax: 3_500 });
    const room = freshRoom();
    await join(guest.socket, room);
    await publish(speaker, room, "m", [0]);
    await until(() => guest.values("m").length === 1, 8_000, () => "the first message");
    way.cut();
    await publish(speaker, room, "m", [1]);
    assert.equal((await guest.connected(2, 15_000)).recovered, false);
    await publish(speaker, room, "m", [2]);
    await pause(200);
    assert.deepEqual(guest.values("m"), [0]);
    assert.equal(await cluster.nodes[0].metric("starling_recoveries_total", { result: "expired" }), 1);
  });

  test("a namespace without recovery gives no private id, whoever asks", async () => {
    const socket = await connect(cluster.nodes[0].url, { auth: { recovery: true } }, "/off");
    assert.deepEqual([socket._pid, Boolean(socket.recovered)], [undefined, false]);
  });
});

onClusters([1], "recovery on one thread", (nodes) => {
  test("who polls comes back to the very thread on which its old session waits for a poll", async (context) => {
    const way = await Way.to(nodes()[0].url);
    context.after(() => way.close());
    const speaker = await connect(nodes()[0].url);
    const guest = await Guest.at(way.url, { ...MODES.polling, reconnectionDelay: 500, reconnectionDelayMax: 500 });
    const room = freshRoom();
    await join(guest.socket, room);
    // Between two polls it would not notice.
    await pause(300);
    await until(() => way.pairs.size > 0, 8_000, () => "an open poll");
    // Its goodbye gets nowhere, and nobody hears the answer to its last poll.
    way.turn("http://127.0.0.1:1");
    way.lose();
    await publish(speaker, room, "m", [0]);
    await pause(200);
    way.turn(nodes()[0].url);
    assert.equal((await guest.connected(2)).recovered, true);
    await until(() => guest.values("m").length === 1, 8_000, () => "what it missed");
  });
}, [], { STARLING_SERVER__SHARDS: "1" });
