// A socket's user through resume, and its part in deciding who may recover a session.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import * as harness from "../../support/workers/harness.mjs";
import { SETTINGS, recorded, requestSession, signIn, startOffice, usersOf } from "../../support/workers/users.mjs";

const { eventually, next, received } = harness;

describe("identity", () => {
  const nodes = harness.sharedNodes(2, SETTINGS);

  /** Signs a client in, and gives its session data, a room and an event. */
  async function startSession({ io }, token, options) {
    const client = await signIn(nodes[0], token, options);
    const socket = io.sockets.sockets.get(client.id);
    socket.data.secret = "s";
    socket.join("private");
    await Promise.all([next(client, "news"), io.to("private").emit("news", 0)]);
    await recorded(nodes, client, "private");
    return [client, socket];
  }

  async function drop(client, socket) {
    await Promise.all([next(client, "disconnect"), next(socket, "disconnect"), client.io.engine.close()]);
  }

  /** Connects a new client that has the private id and the offset of `original`. */
  async function claim(original, node, token, options) {
    const client = requestSession(original, node, token, options);
    await next(client, "connect");
    return client;
  }

  function assertNewSession({ io }, client, oldId) {
    const socket = io.sockets.sockets.get(client.id);
    assert.notEqual(client.id, oldId);
    assert.deepEqual([client.recovered, socket.data, client.events], [false, {}, []]);
    assert.deepEqual(socket.rooms, new Set([client.id, "office"]));
  }

  test("a sign-in, a change of user and a sign-out survive a deploy", async () => {
    const old = await startOffice(nodes, { resume: true });
    const clients = await Promise.all(["ann", "bob", "cyd", undefined].map((token) => signIn(nodes[0], token)));
    for (const [n, user] of [
      [1, "bea"],
      [2, null],
      [3, "dee"],
    ])
      await clients[n].emitWithAck("identify", user);
    const { io, starling } = await startOffice(nodes, { resume: true });
    await old.starling.close({ window: 0 });
    await eventually(() => io.sockets.sockets.size === 4);
    assert.deepEqual((await starling.presence("office")).users, [
      { user: "ann", info: { name: "ANN" }, sockets: 1 },
      { user: "bea", sockets: 1 },
      { user: "dee", sockets: 1 },
    ]);
  });

  test("a socket that was never named gets its user from the next worker's middleware", async () => {
    const old = await startOffice(nodes, { resume: true, userOf: () => undefined });
    await signIn(nodes[0], "ann");
    const { io, starling } = await startOffice(nodes, { resume: true });
    await old.starling.close({ window: 0 });
    await eventually(() => io.sockets.sockets.size === 1);
    assert.equal(await usersOf(starling), "ann 1");
  });

  for (const isConnected of [false, true]) {
    test(`a refreshed token recovers a session whose socket ${isConnected ? "is connected" : "has ended"}`, async () => {
      const worker = await startOffice(nodes, { recover: true });
      const [old, socket] = await startSession(worker, "ann.1");
      const { id } = old;
      if (!isConnected) await drop(old, socket);
      if (!isConnected) worker.io.to("private").emit("news", 1);
      const ann = await claim(old, nodes[1], "ann.2");
      worker.io.to("private").emit("news", 2);
      await eventually(() => received(ann, "news").includes(2));
      assert.deepEqual([ann.recovered, ann.id, received(ann, "news")], [true, id, isConnected ? [2] : [1, 2]]);
      assert.deepEqual(worker.io.sockets.sockets.get(id).data, { secret: "s" });
      await eventually(async () => (await usersOf(worker.starling)) === "ann 1");
    });
  }

  test("another user with the same cookie gets a new session, and no handler sees the old one", async () => {
    let signedIn = "ann";
    const options = { extraHeaders: { cookie: "session=1" } };
    const worker = await startOffice(nodes, { recover: true, userOf: () => signedIn });
    const [old, socket] = await startSession(worker, undefined, options);
    await drop(old, socket);
    worker.io.to("private").emit("news", 1);
    const seen = [];
    worker.io.on("connection", ({ id }) => seen.push(id));
    signedIn = "bob";
    const bob = await claim(old, nodes[1], undefined, options);
    assert.equal(await usersOf(worker.starling), "bob 1");
    assertNewSession(worker, bob, socket.id);
    assert.deepEqual([seen, worker.io.sockets.adapter.rooms.has("private")], [[bob.id], false]);
  });

  test("middleware sees nothing of a session once it has named another user", async () => {
    let signedIn = "ann";
    const userOf = ({ data }) => (data.account = { name: signedIn }).name;
    const worker = await startOffice(nodes, { recover: true, userOf });
    const [old, socket] = await startSession(worker, undefined);
    await drop(old, socket);
    const seen = [];
    worker.io.use(({ data, rooms, recovered, id }, proceed) => {
      seen.push([{ ...data }, rooms.size, recovered, id === socket.id]);
      proceed();
    });
    signedIn = "bob";
    assert.equal((await claim(old, nodes[1], undefined)).recovered, false);
    assert.deepEqual(seen, Array(2).fill([{ account: { name: "bob" } }, 0, false, false]));
    signedIn = "ann";
    const ann = await claim(old, nodes[1], undefined);
    assert.equal(worker.io.sockets.sockets.get(ann.id).data.secret, "s");
  });

  for (const transport of ["polling", "websocket"]) {
    test(`a session accepts the cookies that its ${transport} handshake has set, and no others`, async () => {
      const worker = await startOffice(nodes, { recover: true });
      worker.io.engine.on("initial_headers", (headers) => {
        headers["set-cookie"] = ["session=new; Path=/; HttpOnly", "flash=; Max-Age=0", "admin=1; Path=/admin"];
      });
      const sending = (cookie) => ({ transports: [transport], extraHeaders: { cookie } });
      const first = "theme=dark; session=old; flash=1";
      for (const [cookie, recovers] of [
        ["session=new; theme=dark", true],
        [first, true],
        ["session=other; theme=dark", false],
        ["session=new; theme=light", false],
        ["theme=dark", false],
      ]) {
        const [old, socket] = await startSession(worker, undefined, sending(first));
        await drop(old, socket);
        assert.equal((await claim(old, nodes[1], undefined, sending(cookie))).recovered, recovers, cookie);
      }
    });
  }

  test("a stranger with the private id does not evict the owner", async () => {
    const userOf = ({ handshake: { auth } }) =>
      auth.token === "forged" ? Promise.reject(new Error("no")) : auth.token;
    const worker = await startOffice(nodes, { recover: true, userOf });
    const [ann, socket] = await startSession(worker, "ann");
    for (const token of ["bob", undefined]) assertNewSession(worker, await claim(ann, nodes[1], token), ann.id);
    const refused = harness.client(nodes[1], { auth: { token: "forged", pid: ann._pid, offset: ann._lastOffset } });
    assert.equal((await next(refused, "connect_error"))[0].message, "no");
    await ann.emitWithAck("identify", "ann");
    assert.deepEqual([socket.connected, await usersOf(worker.starling)], [true, "ann 1, bob 1"]);
  });

  test("a user that an event has named returns with the session", async () => {
    const worker = await startOffice(nodes, { recover: true });
    const [old, socket] = await startSession(worker, undefined);
    await old.emitWithAck("identify", "ann");
    socket.on("disconnect", () => worker.starling.identify(socket, null));
    await drop(old, socket);
    assert.equal((await claim(old, nodes[1], undefined)).recovered, true);
    assert.equal(await usersOf(worker.starling), "ann 1");
  });

  for (const state of ["intact", "unrecoverable"]) {
    test(`a one-time ticket ends in a new session without an error if the old one is ${state}`, async () => {
      const used = new Set();
      const userOf = ({ handshake: { auth } }) => {
        if (used.has(auth.token)) throw new Error("this ticket was used");
        return used.add(auth.token) && "ann";
      };
      const worker = await startOffice(nodes, { recover: true, userOf });
      let tickets = 0;
      const options = { auth: (send) => send({ token: `ticket ${++tickets}` }), reconnection: true };
      const [ann, socket] = await startSession(worker, undefined, options);
      if (state === "unrecoverable") socket.data.tooLarge = "x".repeat(2 ** 21);
      ann.on("connect_error", assert.fail);
      await Promise.all([next(ann, "connect"), drop(ann, socket)]);
      assert.deepEqual([ann.recovered, await usersOf(worker.starling)], [false, "ann 1"]);
    });
  }

  test("a named recovery that is in middleware when its worker stops is repeated by the next one", async () => {
    let proceed;
    const userOf = ({ recovered }) => (recovered ? new Promise((resolve) => (proceed = resolve)) : "ann");
    const old = await startOffice(nodes, { recover: true, userOf });
    const [ann] = await startSession(old, "ann", { reconnection: true });
    ann.io.engine.close();
    await eventually(() => proceed);
    const { io } = await startOffice(nodes, { recover: true });
    const closed = old.starling.close({ window: 0 });
    proceed("ann");
    await closed;
    io.to("private").emit("news", 1);
    await eventually(() => ann.connected);
    assert.equal(ann.recovered, true);
    await eventually(() => received(ann, "news").includes(1));
  });
});
