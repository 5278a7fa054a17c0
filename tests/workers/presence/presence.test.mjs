// `identify`, `count` and `presence`, in workers, in emitters and in the HTTP API.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { Emitter } from "../../../worker/js/dist/emitter.js";
import * as harness from "../../support/workers/harness.mjs";
import { SETTINGS, signIn, startOffice, usersOf } from "../../support/workers/users.mjs";

const { connect, eventually, next, range, received } = harness;

describe("presence", () => {
  const nodes = harness.sharedNodes(3, SETTINGS);

  function startEmitter() {
    const emitter = new Emitter({ url: nodes.map(({ admin }) => admin) });
    harness.defer(() => emitter.close());
    return emitter;
  }

  test("tabs on three nodes and two workers are counted and listed by user", async () => {
    const workers = [await startOffice(nodes), await startOffice(nodes)];
    const tokens = ["cyd", "ann", "ann", "ann", "bob", undefined, "dee", "eve"];
    const tabs = [];
    for (const [n, token] of tokens.entries()) tabs.push(await signIn(nodes[n % 3], token));
    assert.ok(workers.every(({ io }) => io.sockets.sockets.size > 0));
    await Promise.all(workers.map(({ starling }) => starling.count()));
    const entry = (user, sockets = 1) => ({ user, info: { name: user.toUpperCase() }, sockets });
    for (const source of [...workers.map(({ starling }) => starling), startEmitter()]) {
      for (const room of ["office", undefined])
        assert.deepEqual(await source.count(room), { sockets: 8, users: 5, complete: true });
      assert.deepEqual(await source.count(tabs[0].id), { sockets: 1, users: 1, complete: true });
      assert.deepEqual(await source.count("office", { namespace: "/other" }), { sockets: 0, users: 0, complete: true });
      const pages = [await source.presence("office", { limit: 2 })];
      while (pages.at(-1).next) pages.push(await source.presence("office", { limit: 2, after: pages.at(-1).next }));
      assert.deepEqual(
        pages.map(({ users }) => users),
        [[entry("ann", 3), entry("bob")], [entry("cyd"), entry("dee")], [entry("eve")]],
      );
    }
    tabs[1].disconnect();
    await eventually(async () => (await usersOf(workers[0].starling)).startsWith("ann 2, bob 1"));
  });

  test("a worker and an emitter see their own earlier changes", async () => {
    const [{ io, starling }, emitter] = [await startOffice(nodes), startEmitter()];
    const clients = await Promise.all(nodes.map((node, n) => signIn(node, `u${n}`)));
    const sockets = clients.map(({ id }) => io.sockets.sockets.get(id));
    for (const room of range(20)) {
      for (const socket of sockets) socket.join(room);
      assert.equal(await usersOf(starling, room), "u0 1, u1 1, u2 1");
      sockets[room % 3].leave(room);
      assert.equal((await starling.count(room)).sockets, 2);
      io.socketsJoin(room);
      assert.equal((await starling.count(room)).sockets, 3);
      emitter.socketsLeave(room);
      assert.equal((await emitter.count(room)).sockets, 0);
    }
    void starling.join(sockets[2], "chat:a", { last: 1 });
    assert.equal(await usersOf(starling, "chat:a"), "u2 1");
    starling.identify(sockets[0], "u1");
    assert.equal(await usersOf(starling), "u1 2, u2 1");
    starling.identify(sockets[1], null);
    assert.deepEqual(await starling.count("office"), { sockets: 3, users: 2, complete: true });
    assert.deepEqual(sockets[1].rooms, new Set([sockets[1].id, "office"]));
    sockets[2].disconnect();
    starling.identify(sockets[2], "late");
    assert.equal(await usersOf(starling), "u1 1");
    const inHandler = new Promise((resolve) => sockets[0].on("disconnect", () => resolve(starling.count("office"))));
    clients[0].io.engine.close();
    assert.deepEqual(await inHandler, { sockets: 1, users: 0, complete: true });
  });

  test("a namespace has its own rooms", async () => {
    const { io, starling } = await startOffice(nodes);
    io.of(/^\/team-\d$/).on("connection", (socket) => starling.identify(socket, "ann"));
    await connect(nodes[1], { namespace: "/team-1" });
    const expected = { users: [{ user: "ann", sockets: 1 }], complete: true };
    assert.deepEqual(await starling.presence(undefined, { namespace: "/team-1" }), expected);
    assert.deepEqual(await startEmitter().of("team-1").presence(), expected);
    assert.equal((await starling.count()).sockets, 0);
  });

  test("invalid arguments are refused, and unusual ones end no link", async () => {
    const [{ io, starling, warnings }, emitter] = [await startOffice(nodes), startEmitter()];
    const socket = io.sockets.sockets.get((await signIn(nodes[0], "ann")).id);
    const circular = {};
    circular.self = circular;
    for (const user of [7, undefined, {}])
      assert.throws(() => starling.identify(socket, user), /TypeError.*String\(id\)/);
    for (const user of ["", "é".repeat(129)]) assert.throws(() => starling.identify(socket, user), /1 to 256 bytes/);
    for (const user of ["a\n", "\x85", "\ud83d"]) assert.throws(() => starling.identify(socket, user), /control/);
    for (const info of [1n, circular, () => {}]) assert.throws(() => starling.identify(socket, "a", info), /be JSON/);
    assert.throws(() => starling.identify(socket, "a", "x".repeat(1023)), /1024 bytes/);
    assert.throws(() => starling.identify({ id: socket.id }, "a"), /socket of this worker/);
    assert.throws(() => starling.on("away", () => {}), { code: "invalid_argument" });
    for (const source of [starling, emitter]) {
      await assert.rejects(source.count(["office"]), { code: "invalid_argument" });
      for (const options of [{ limit: 0 }, { limit: 1001 }, { limit: "5" }, { after: 5 }, { namespace: 5 }])
        await assert.rejects(source.presence("office", options), { code: "invalid_argument" });
    }
    assert.equal(await usersOf(starling), "ann 1");

    const user = "😀".repeat(64);
    const deep = JSON.parse("[".repeat(500) + "]".repeat(500));
    for (const info of ["x".repeat(1022), { name: "cut \ud83d" }, deep, 0, false, 1e300]) {
      starling.identify(socket, user, info);
      for (const source of [starling, emitter])
        assert.deepEqual((await source.presence("office")).users, [{ user, info, sockets: 1 }]);
    }
    const info = { name: "at the call" };
    starling.identify(socket, user, info);
    info.name = "later";
    for (const room of ["", "a&b=c+d %", "cut \ud83d", "\0", "x".repeat(2000)]) {
      assert.equal((await starling.count(room)).sockets, 0);
      socket.join(room);
      for (const source of [starling, emitter])
        assert.deepEqual((await source.presence(room)).users, [{ user, info: { name: "at the call" }, sockets: 1 }]);
    }
    await Promise.allSettled([
      starling.count("a", { namespace: "/a,\0" }),
      starling.presence("a", { after: "\ud83d" }),
    ]);
    assert.deepEqual([await usersOf(starling), warnings], [`${user} 1`, []]);
  });

  test("bursts of equal and of different calls get their own results", async () => {
    const [{ io, starling }, emitter] = [await startOffice(nodes), startEmitter()];
    io.sockets.sockets.get((await signIn(nodes[0], "ann")).id).join(7);
    await starling.count();
    const equal = await Promise.all(range(10_000).map(() => starling.count("office")));
    assert.equal(new Set(equal).size, 10_000);
    assert.ok(equal.every(({ sockets, complete }) => sockets === 1 && complete));
    for (const source of [starling, emitter]) {
      const counts = await Promise.all(range(200).map((room) => source.count(room)));
      assert.deepEqual(
        counts,
        range(200).map((room) => ({ sockets: Number(room === 7), users: Number(room === 7), complete: true })),
      );
    }
  });

  test("the HTTP API selects a worker's sockets by user", async () => {
    const { starling } = await startOffice(nodes);
    const [one, two, bob] = await Promise.all(["ann", "ann", "bob"].map((token, n) => signIn(nodes[n], token)));
    await starling.count();
    const { sockets } = await (await fetch(`${nodes[2].admin}/api/sockets?user=ann`)).json();
    assert.deepEqual(sockets.map(({ id }) => id).sort(), [one.id, two.id].sort());
    await harness.post(nodes[2], "emit", { user: "ann", event: "notice", args: [1] });
    const gone = [one, two].map((tab) => next(tab, "disconnect"));
    await harness.post(nodes[2], "disconnect", { user: "ann" });
    await Promise.all(gone);
    assert.deepEqual(
      [one, two, bob].map((tab) => received(tab, "notice")),
      [[1], [1], []],
    );
    assert.equal(await usersOf(starling), "bob 1");
  });

  test("with a frozen node the results are incomplete, also in its first moment, and after a crash they are whole", async () => {
    const [{ io, starling }, emitter] = [await startOffice(nodes), startEmitter()];
    const clients = await Promise.all(nodes.map((node, n) => signIn(node, `u${n}`)));
    await starling.count();
    // Both would send their query to this node.
    harness.freeze(nodes[0]);
    const calls = [starling.count("office"), emitter.count("office"), emitter.presence("office")];
    await new Promise(setImmediate);
    io.sockets.sockets.get(clients[0].id).join("late");
    const results = await Promise.all([...calls, starling.presence("office")]);
    results.push(await starling.count("office"));
    for (const { complete, users } of results) assert.ok(!complete && (users.length ?? users) >= 2);
    await nodes[0].stop("SIGKILL");
    for (const source of [starling, emitter]) {
      await eventually(async () => (await source.count("office")).complete);
      await eventually(async () => (await usersOf(source)) === "u1 1, u2 1");
    }
  });
});
