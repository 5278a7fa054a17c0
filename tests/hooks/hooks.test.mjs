// The application behind the gateway, asked over HTTP: every hook, its refusals, its failures, and the order of each socket.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join as path } from "node:path";
import { after, before, beforeEach, describe, test } from "node:test";
import { io } from "socket.io-client";
import { Backend, signature } from "../support/backend.mjs";
import { ask, closeAll, closeLater, connect, done, freshRoom, gets, range, received, refused } from "../support/client.mjs";
import { starling, startCluster } from "../support/cluster.mjs";
import { pause, until } from "../support/wait.mjs";

const TIMEOUT_MS = 1_000;

describe("hooks", () => {
  const folder = mkdtempSync(path(tmpdir(), "starling-hooks-"));
  const backend = new Backend(path(folder, "secret"));
  let cluster;
  let node;

  before(async () => {
    await backend.start();
    const file = path(folder, "starling.toml");
    writeFileSync(file, `
[auth]
anonymous = false

[backend]
url = "${backend.url}"
secret_file = "${path(folder, "secret")}"
hooks = ["connect", "join", "publish", "event", "refresh"]
headers = ["cookie"]
timeout = "10s"

[limits]
per_ip_rate = 0
messages_per_second = 0
bytes_per_second = "0B"

[[namespace]]
name = "/"
allow_join = "authenticated"
allow_publish = "member"

[[namespace.rooms]]
pattern = "closed:*"
allow_join = "nobody"
`);
    cluster = await startCluster(1, ["--config", file]);
    [node] = cluster.nodes;
  });
  beforeEach(() => {
    backend.calls = [];
    backend.answer = ({ type }) => (type === "connect" ? { user: "ann" } : {});
  });
  after(async () => {
    closeAll();
    await cluster?.stop();
    await backend.stop();
    rmSync(folder, { recursive: true, force: true });
  });

  /** Restarts the node with a timeout of `TIMEOUT_MS`, for the tests that wait for it to pass. */
  async function shortenTimeout() {
    if (node.environment.STARLING_BACKEND__TIMEOUT) return;
    closeAll();
    await node.stop();
    node.environment = { STARLING_BACKEND__TIMEOUT: `${TIMEOUT_MS}ms` };
    await node.start();
  }

  const answering = (more) => {
    const before = backend.answer;
    backend.answer = (call) => more(call) ?? before(call);
  };
  const rejection = (options) => connect(node.url, options).then(() => assert.fail("let in"), (why) => why);

  test("connect: the application says who a client is, from what it shows", async () => {
    const auth = { session: "s1" };
    const socket = await connect(node.url, { auth, extraHeaders: { cookie: "theme=dark" } });
    const [{ type, namespace, ...call }] = backend.asked("connect");
    assert.deepEqual([type, namespace, call.socket, call.auth], ["connect", "/", socket.id, auth]);
    assert.deepEqual([call.headers, call.address, call.node], [{ cookie: "theme=dark" }, "127.0.0.1", "gw-0"]);
    await ask(socket, "who am I");
    assert.equal(backend.asked("event", "who am I")[0].user, "ann");
  });

  test("connect: whom it refuses is told why, and whom it does not know may not enter", async () => {
    backend.answer = () => ({ error: { code: "banned", message: "you know why" } });
    const why = await rejection();
    assert.deepEqual([why.message, why.data], ["you know why", { code: "banned" }]);
    backend.answer = () => ({});
    assert.equal((await rejection()).data.code, "unauthorized");
  });

  test("event: the answer may acknowledge, emit, join, leave, keep data and send away", async () => {
    const room = freshRoom();
    const [ann, bob] = [await connect(node.url), await connect(node.url)];
    answering(({ event, args, data }) => {
      if (event === "enter") return { join: [args[0]], data: { room: args[0] }, ack: ["in", 1] };
      if (event === "say") return { emit: [{ to: data.room, event: "said", args }, { event: "sent", args: [] }] };
      if (event === "go") return { leave: [data.room], ack: [] };
      if (event === "kick") return { disconnect: true, ack: ["bye"] };
    });
    const heard = [received(ann, "said"), received(bob, "said")];
    for (const socket of [ann, bob]) {
      assert.deepEqual(await new Promise((tell) => socket.emit("enter", room, (...all) => tell(all))), ["in", 1]);
    }
    const sent = received(ann, "sent");
    ann.emit("say", "hello");
    await Promise.all([gets(heard[0], 1), gets(heard[1], 1), gets(sent, 1)]);
    await ask(bob, "go");
    ann.emit("say", "again");
    await gets(heard[0], 2);
    assert.deepEqual(heard, [["hello", "again"], ["hello"]]);
    const gone = new Promise((tell) => ann.once("disconnect", tell));
    assert.equal(await ask(ann, "kick"), "bye");
    assert.equal(await gone, "io server disconnect");
  });

  test("event: binary values go there and back", async () => {
    const socket = await connect(node.url);
    answering(({ event, args }) => event && { ack: [...args, { $base64: "AQID" }] });
    const back = await new Promise((tell) => socket.emit("x", { file: Buffer.from("hi") }, (...all) => tell(all)));
    assert.deepEqual(backend.asked("event")[0].args, [{ file: { $base64: "aGk=" } }]);
    assert.deepEqual(back, [{ file: Buffer.from("hi") }, Buffer.from([1, 2, 3])]);
  });

  test("event: a refusal is the answer", async () => {
    const socket = await connect(node.url);
    answering(({ event }) => event && { error: { code: "sold_out", message: "come earlier" } });
    assert.deepEqual(await ask(socket, "buy"), { ok: false, code: "sold_out", message: "come earlier" });
  });

  test("join and publish: the configuration decides unless the application does", async () => {
    const socket = await connect(node.url);
    const room = freshRoom();
    await done(socket, "room:join", { room });
    await refused(socket, "room:join", { room: `closed:${room}` }, "forbidden");
    await done(socket, "room:publish", { room, event: "x", args: [1, { two: 2 }] });
    const [publish] = backend.asked("publish");
    assert.deepEqual([publish.room, publish.event, publish.args, publish.user], [room, "x", [1, { two: 2 }], "ann"]);
    answering(({ type, room }) => type === "join" && (room.startsWith("closed:") ? { allow: true } : { error: { code: "full" } }));
    await done(socket, "room:join", { room: `closed:${room}` });
    await refused(socket, "room:join", { room: freshRoom() }, "full");
  });

  test("refresh: the application says who a client still is", async () => {
    const socket = await connect(node.url);
    answering(({ type, auth }) => type === "refresh" && (auth.token === "new" ? { user: "bea" } : { error: { code: "unauthorized" } }));
    assert.deepEqual(await ask(socket, "auth:refresh", { token: "new" }), { ok: true });
    await refused(socket, "auth:refresh", { token: "old" }, "unauthorized");
    await ask(socket, "who am I");
    assert.equal(backend.asked("event", "who am I")[0].user, "bea");
  });

  test("connect and refresh: a session may end, and its connection with it", async () => {
    const soon = (seconds) => Math.ceil(Date.now() / 1_000) + seconds;
    const ends = soon(4);
    answering(({ type, auth }) => type === "connect" && { user: "ann", expires_at: auth.ended ? soon(-5) : ends });
    const why = await rejection({ auth: { ended: true } });
    assert.deepEqual([why.message, why.data.code], ["the session has ended", "unauthorized"]);
    const sockets = await Promise.all(["websocket", "polling", "websocket"].map((way) => connect(node.url, { transports: [way] })));
    const expired = sockets.map((socket) => received(socket, "auth:expired"));
    const gone = sockets.map((socket) => new Promise((tell) => socket.once("disconnect", () => tell(Date.now()))));
    const later = soon(60);
    answering(({ type }) => type === "refresh" && { expires_at: later });
    assert.deepEqual(await ask(sockets[2], "auth:refresh", {}), { ok: true, expires_at: later });
    for (const time of await Promise.all(gone.slice(0, 2))) {
      assert.ok(time >= ends * 1_000 && time < ends * 1_000 + 5_000, `closed ${time - ends * 1_000} ms after the end`);
    }
    assert.deepEqual(expired, [[{ expires_at: ends }], [{ expires_at: ends }], []]);
    await ask(sockets[2], "who am I");
    assert.equal(backend.asked("event", "who am I")[0].user, "ann", "who was refreshed stays who it was");
  });

  test("every call is signed, with its second in it, and has an id of its own", async () => {
    const socket = await connect(node.url);
    await Promise.all(range(0, 5).map(() => ask(socket, "x")));
    for (const { headers, raw } of backend.calls) {
      const second = headers["x-starling-timestamp"];
      assert.ok(Math.abs(Date.now() / 1000 - second) < 5, second);
      assert.equal(headers["x-starling-signature"], signature(backend.secret, second, raw));
    }
    assert.equal(new Set(backend.calls.map(({ body }) => body.id)).size, 6);
  });

  test("whoever is sent away by an answer has heard what the answer said", async () => {
    const [room, socket] = [freshRoom(), await connect(node.url)];
    await done(socket, "room:join", { room });
    const news = received(socket, "news");
    backend.answer = () => ({ emit: [{ to: room, event: "news", args: ["goodbye"] }], disconnect: true });
    const away = new Promise((gone) => socket.once("disconnect", gone));
    socket.emit("x");
    assert.equal(await away, "io server disconnect");
    assert.deepEqual(news, ["goodbye"]);
  });

  test("what one socket says is answered for in its order, while others go on", async () => {
    const [slow, quick] = [await connect(node.url), await connect(node.url)];
    const room = freshRoom();
    const seen = [];
    answering(async ({ socket, args }) => {
      if (socket !== slow.id || !args) return {};
      // The longer it takes the earlier it came: whatever overtakes would be seen.
      await pause(50 - args[0] * 10);
      if (args[0] === 4) await other;
      seen.push(args[0]);
      return { ack: [args[0]] };
    });
    const answers = range(0, 5).map((n) => ask(slow, "count", n));
    const joined = done(slow, "room:join", { room }).then(() => seen.push("joined"));
    const start = performance.now();
    const other = ask(quick, "x");
    await other;
    assert.ok(seen.length < 5, `the other socket waited ${performance.now() - start} ms`);
    assert.deepEqual(await Promise.all(answers), range(0, 5));
    await joined;
    assert.deepEqual(seen, [...range(0, 5), "joined"]);
  });

  test("what waits is bounded: whoever says too much is refused at once, and nothing else is lost", async () => {
    const socket = await connect(node.url);
    const first = new Promise((go) => answering(({ args }) => args?.[0] === 0 && new Promise((tell) => go(() => tell({ ack: [0] })))));
    const answers = range(0, 300).map((n) => ask(socket, "count", n));
    const refusals = await Promise.all(answers.slice(257));
    assert.deepEqual([...new Set(refusals.map(({ code }) => code))], ["rate_limited"]);
    (await first)();
    await Promise.all(answers.slice(0, 257));
    assert.deepEqual(backend.asked("event", "count").map(({ args }) => args[0]), range(0, 257));
  });

  test("however much clients say while the application stalls, what waits is bounded and no one is left without an answer", async () => {
    await shortenTimeout();
    const [sockets, text] = [[], "x".repeat(8 << 10)];
    while (sockets.length < 40) sockets.push(await connect(node.url));
    backend.answer = () => () => {};
    const answers = sockets.flatMap((socket) => range(0, 60).map(() => ask(socket, "x", text)));
    let most = 0;
    const watch = setInterval(async () => (most = Math.max(most, await node.metric("starling_held_bytes"))), 50);
    const codes = (await Promise.all(answers)).map(({ code }) => code);
    clearInterval(watch);
    assert.deepEqual([...new Set(codes)].sort(), ["backend_error", "rate_limited"]);
    assert.ok(most <= sockets.length * (264 << 10), `${most} bytes of ${answers.length * text.length} waited`);
    backend.answer = () => ({});
    await until(async () => (await ask(sockets[0], "x")) === undefined, 20_000, () => "the application to be asked again");
  });

  /** Resolves when the node closes the connection of a client that is still connecting, as it does for a temporary failure. */
  const closed = () => once(closeLater(io(node.url, { forceNew: true, reconnection: false })).io, "close");
  const TEMPORARY = ["a closed connection", "a byte now and then"];
  const BAD_ANSWERS = {
    "an error page": (response) => response.writeHead(500).end("oops"),
    "not JSON": (response) => response.end("<html>"),
    "an unknown word, which may have been a refusal": { eror: { code: "banned" } },
    "two megabytes": { ack: ["x".repeat(2 << 20)] },
    "a redirect": (response) => response.writeHead(302, { location: "http://127.0.0.1:1/" }).end(),
    "a closed connection": (response) => response.destroy(),
    "a byte now and then": (response) => setInterval(() => response.write(" "), 50).unref(),
  };

  test("an answer that cannot be used lets nobody in and does nothing", async () => {
    await shortenTimeout();
    const [socket, other] = [await connect(node.url), await connect(node.url)];
    for (const [name, answer] of Object.entries(BAD_ANSWERS)) {
      backend.answer = () => answer;
      const start = performance.now();
      await Promise.all([
        TEMPORARY.includes(name) ? closed() : rejection().then((why) => assert.equal(why.data.code, "backend_error", name)),
        refused(socket, "x", null, "backend_error"),
        refused(other, "room:join", { room: "a" }, "backend_error"),
      ]);
      assert.ok(performance.now() - start < TIMEOUT_MS + 4_000, `${name} took ${performance.now() - start} ms`);
    }
  });

  test("a backend that stalls is left alone, and asked again when it is back", async () => {
    await shortenTimeout();
    const sockets = await Promise.all(range(0, 12).map(() => connect(node.url)));
    const state = () => node.metric("starling_backend_breaker");
    backend.answer = () => () => {};
    await Promise.all(sockets.map((socket) => refused(socket, "x", null, "backend_error")));
    assert.equal(await state(), 2, "open");
    // Two failed probes lengthen the breaker's pause from 250 ms to a second.
    const probed = backend.calls.length + 2;
    await until(async () => {
      await refused(sockets[0], "x", null, "backend_error");
      return backend.calls.length >= probed;
    }, 20_000, () => "two probes");
    const asked = backend.calls.length;
    const start = performance.now();
    await refused(sockets[0], "x", null, "backend_error");
    assert.ok(performance.now() - start < TIMEOUT_MS, "refused without being asked");
    assert.equal(backend.calls.length, asked);
    backend.answer = () => ({ ack: ["back"] });
    await until(async () => (await ask(sockets[0], "x")) === "back", 20_000, () => "the backend to be asked again");
    assert.equal(await state(), 0, "closed");
  });

  test("a backend that died and returned is asked again", async () => {
    const socket = await connect(node.url);
    await backend.stop();
    await refused(socket, "x", null, "backend_error");
    await closed();
    await backend.start();
    await until(async () => (await ask(socket, "x")) === undefined, 20_000, () => "the backend to be asked again");
    await connect(node.url);
  });
});

test("where tokens are taken they are checked first, and the application is told whom they name", async () => {
  const folder = mkdtempSync(path(tmpdir(), "starling-hooks-"));
  const [backend, file] = [new Backend(path(folder, "secret")), path(folder, "starling.toml")];
  await backend.start();
  const secret = `"${path(folder, "secret")}"`;
  writeFileSync(file, `
[auth]
jwt = {key_file = ${secret}}
[backend]
url = "${backend.url}"
secret_file = ${secret}
hooks = ["connect"]
[[namespace]]
name = "/"
`);
  const cluster = await startCluster(1, ["--config", file]);
  try {
    const token = execFileSync(starling(), ["token", "mint", "--config", file, "ann"], { encoding: "utf8" }).trim();
    const enters = (auth) => connect(cluster.nodes[0].url, { auth }).then(() => "in", (why) => why.data.code);
    assert.deepEqual([await enters({ token }), await enters({ token: "bad" }), await enters({})], ["in", "unauthorized", "unauthorized"]);
    assert.deepEqual(backend.asked("connect").map(({ user }) => user), ["ann", undefined]);
  } finally {
    closeAll();
    await cluster.stop();
    await backend.stop();
    rmSync(folder, { recursive: true, force: true });
  }
});
