// The worker's side of trials, moves, keys and closes, frame by frame.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Writer } from "../../../worker/js/dist/wire/writer.js";
import { eventually } from "../../support/workers/harness.mjs";
import { scripted } from "../../support/workers/scripted.mjs";

const w = new Writer();
const packet = (text) => ({ text, attachments: [] });
const state = (fields) => Buffer.from(`J${JSON.stringify({ data: {}, issued: 1, ...fields })}`);

const NODE = {
  open: (conn, more) =>
    w
      .begin(3)
      .u64(conn)
      .json({ url: "/", headers: [], transport: "websocket", ...more }),
  enter: (conn, id, text = "0") => w.begin(4).u64(conn).str("/").str(id).packet(packet(text)),
  data: (conn, text) => w.begin(5).u64(conn).packet(packet(text)),
  closed: (conn) => w.begin(8).u64(conn).str("transport close"),
  restore: (conn, namespace, id, claim, saved, text, rooms = ["room"]) =>
    w.begin(19).u64(conn).str(namespace).str(id).u64(claim).strings(rooms).bytes(saved).packet(packet(text)),
  release: (conn) => w.begin(20).u64(conn).u32(1000).u8(0),
  evict: (id, claim) => w.begin(21).u32(1).str("/").str(id).u64(claim),
  moved: (conn, pending, ended) => w.begin(22).u64(conn).u8(pending).strings(ended).str("ping timeout"),
  claim: (conn, key, namespace = "") => w.begin(23).u64(conn).str(key).str(namespace),
  vacate: (request, key) => w.begin(24).u32(request).str(key),
  grant: (key, number) => w.begin(25).str(key).u64(number),
};
const target = (r) => [r.str(), r.strings(), r.strings()][1];
const WORKER = {
  66: (r) => `accept ${r.u64()}`,
  68: (r) => `write ${r.u64()}`,
  69: (r) => `admit ${r.u64()} ${[r.str(), r.u8(), r.strings(), r.packet()][3].text}`,
  70: (r) => `join ${r.u64()}`,
  72: (r) => `close ${r.u64()}`,
  73: (r) => `broadcast ${[target(r), r.u8(), r.u64(), r.packet()][3].text}`,
  75: (r) => `bulk join ${target(r)} ${[r.u8(), r.strings()][1]}`,
  76: (r) => `bulk leave ${target(r)} ${[r.u8(), r.strings()][1]}`,
  77: (r) => `bulk disconnect ${target(r)}`,
  79: (r) => `join with history ${[r.u32(), r.u64()][1]}`,
  85: () => "stop",
  87: (r) => `save ${[r.u64(), r.str(), r.bytes()][2]}`,
  88: (r) => `released ${r.u64()}`,
  89: (r) => `resumed ${r.u64()}`,
  93: (r) => `park ${[r.str(), r.str(), r.u64(), r.u64(), r.u32(), r.bytes()][5]}`,
  94: () => "evicted",
  95: (r) => `tried ${r.u64()} ${r.str()} ${r.u8()}`,
  96: (r) => `claimed ${r.u64()} ${r.str()} ${r.u8()}`,
  97: (r) => `vacated ${r.u32()} ${r.u64()}`,
};

/** `node.send(name, ...fields)` sends a frame, and `node.frames` lists the worker's. */
async function start(t, options) {
  const frames = [];
  const worker = await scripted(t, (kind, r) => WORKER[kind] && frames.push(WORKER[kind](r)), options);
  const send = (name, ...fields) => worker.links[0].write(NODE[name](...fields).finish());
  const find = (start) => frames.find((frame) => frame.startsWith(start));
  const got = (start) => eventually(() => find(start)).then(() => find(start));
  let barriers = 1000;
  const node = {
    frames,
    send,
    find,
    got,
    /** Resolves when the worker has handled the earlier frames. */
    async barrier() {
      send("vacate", ++barriers, "unused");
      frames.splice(frames.indexOf(await got(`vacated ${barriers}`)), 1);
    },
    async connect(conn, id, text) {
      send("open", conn);
      await got(`accept ${conn}`);
      send("enter", conn, id, text);
      await got(`admit ${conn}`);
      return worker.io.sockets.sockets.get(id);
    },
  };
  return { ...worker, node };
}

/** A promise that the test resolves with `open`. */
function gate() {
  let open;
  return Object.assign(new Promise((resolve) => (open = resolve)), { open });
}

test("a trial runs the middleware on a socket that nothing else can see", async (t) => {
  const { io, node } = await start(t, { resume: true });
  const seen = [];
  io.engine.on("connection", assert.fail);
  io.on("connection", assert.fail).adapter.on("join-room", assert.fail);
  io.use((socket, proceed) => {
    socket.join("checked");
    socket.emit("hello");
    socket.broadcast.emit("arrived");
    seen.push([socket.id, socket.recovered, socket.data, socket.handshake.auth, [...socket.rooms]]);
    socket.on("disconnect", (reason) => seen.push(reason));
    proceed();
  });
  io.of("/refusing").use((_socket, proceed) => proceed(new Error("no")));
  io.of("/damaged");
  node.send("open", 1, { resumed: true, trial: true });
  await node.got("accept 1");
  node.send("restore", 1, "/", "ann", 0, state({ data: { cart: 3 } }), '0{"token":"t"}');
  for (const name of ["/refusing", "/unknown"]) node.send("restore", 1, name, "other", 0, state(), `0${name},`);
  node.send("restore", 1, "/damaged", "other", 0, Buffer.from("?"), "0/damaged,");
  await eventually(() => node.frames.length >= 5);
  assert.deepEqual([io.engine.clientsCount, io.sockets.sockets.size, io.sockets.adapter.rooms.size], [0, 0, 0]);
  node.send("closed", 1);
  await node.barrier();
  const verdicts = ["tried 1 / 1", "tried 1 /damaged 0", "tried 1 /refusing 0", "tried 1 /unknown 0"];
  assert.deepEqual([node.frames.toSorted(), io.engine.clientsCount], [["accept 1", ...verdicts], 0]);
  assert.deepEqual(seen, [
    ["ann", true, { cart: 3 }, { token: "t" }, ["ann", "room", "checked"]],
    "server shutting down",
  ]);
});

for (const kind of ["an async function", "a function that returns a promise"]) {
  test(`a move waits for a disconnect handler that is ${kind}, whose clean-up spares the successor`, async (t) => {
    const { node } = await start(t, { resume: true });
    const [socket, saved] = [await node.connect(1, "ann"), gate()];
    const handler = async () => {
      await saved;
      socket.leave("room");
      socket.disconnect();
      socket.emit("saved");
    };
    socket.on("disconnect", kind === "an async function" ? handler : () => handler());
    node.send("release", 1);
    await eventually(() => !socket.connected);
    socket.leave("by other code");
    await node.barrier();
    saved.open();
    await node.got("released 1");
    socket.disconnect();
    await node.got("bulk disconnect");
    const expected = ["bulk leave ann by other code", 'broadcast 2["saved"]', "released 1", "bulk disconnect ann"];
    assert.deepEqual(node.frames.slice(3), expected);
  });
}

test("a session that ends between two workers gets one real disconnect, for which close() waits", async (t) => {
  const { io, starling, node } = await start(t, { resume: true });
  const seen = [];
  io.on("connection", (socket) => {
    socket.join("room");
    socket.data.user = socket.id;
    socket.on("disconnecting", (reason) => seen.push(`${socket.data.user} in ${[...socket.rooms]}: ${reason}`));
    socket.on("disconnect", () => delete socket.data.user && socket.to("room").emit("left", socket.id));
  });
  for (const [at, id] of ["ann", "bob", "cat"].entries()) await node.connect(at + 1, id);
  const closed = starling.close({ window: 0 });
  for (const conn of [1, 2, 3]) node.send("release", conn);
  await eventually(() => node.frames.filter((frame) => frame.startsWith("released")).length === 3);
  assert.equal(seen.splice(0).length, 3);
  node.send("moved", 2, 0, []);
  node.send("moved", 3, 1, []);
  await node.barrier();
  node.send("moved", 1, 0, ["/"]);
  node.send("moved", 1, 0, ["/"]);
  await closed;
  assert.deepEqual(seen, ["ann in ann,room: ping timeout"]);
  assert.equal(node.frames.at(-1), 'broadcast 2["left","ann"]');
});

test("a released session ends with its node", async (t) => {
  const { links, node } = await start(t, { resume: true });
  const reasons = [];
  (await node.connect(1, "ann")).on("disconnect", (reason) => reasons.push(reason));
  node.send("release", 1);
  await node.got("released 1");
  links[0].destroy();
  await eventually(() => reasons.length === 2);
  assert.deepEqual(reasons, ["server shutting down", "transport close"]);
});

for (const options of [{}, { recover: true }, { resume: true }]) {
  test(`a key is held until its last handler has finished, with ${JSON.stringify(options)}`, async (t) => {
    const { starling, node } = await start(t, options);
    const saved = gate();
    node.send("claim", 1, "doc");
    node.send("grant", "doc", 5);
    node.send("grant", "doc", 6);
    node.send("claim", 2, "doc");
    const socket = await node.connect(1, "ann");
    socket.on("disconnect", async () => socket.nsp.emit("saved", await saved, starling.handover(socket)));
    node.send("vacate", 1, "doc");
    node.send("closed", 2);
    node.send(options.resume ? "release" : "closed", 1);
    await eventually(() => !socket.connected);
    await node.barrier();
    assert.equal(node.find("vacated"), undefined);
    saved.open(1);
    await node.got("vacated 1 6");
    node.send("claim", 3, "doc");
    await node.got("claimed 3");
    const ofKey = node.frames.filter((frame) => /^(claimed|vacated|broadcast)/.test(frame));
    const expected = [
      "claimed 1 doc 0",
      "claimed 2 doc 1",
      'broadcast 2["saved",1,5]',
      "vacated 1 6",
      "claimed 3 doc 0",
    ];
    assert.deepEqual(ofKey, expected);
  });
}

test("a socket has the number of its own namespace's key", async (t) => {
  const { starling, node } = await start(t);
  const socket = await node.connect(1, "ann");
  assert.equal(starling.handover(socket), undefined);
  for (const [key, namespace, number] of [
    ["a", "/other", 9],
    ["b", "/", 7],
  ]) {
    node.send("claim", 1, key, namespace);
    node.send("grant", key, number);
  }
  await node.barrier();
  assert.equal(starling.handover(socket), 7);
});

test("with recover, a session gets the rooms and the data of a handler that outlasts its connection", async (t) => {
  const { node } = await start(t, { recover: true });
  const [socket, loaded] = [await node.connect(1, "ann"), gate()];
  socket.on("sign in", async () => {
    socket.data.user = await loaded;
    socket.join("room");
  });
  node.send("data", 1, '2["sign in"]');
  node.send("closed", 1);
  node.send("evict", "ann", 1);
  await node.barrier();
  loaded.open("Ann");
  await node.got("evicted");
  socket.leave("room");
  await node.barrier();
  assert.match(node.frames.slice(3).join("\n"), /^bulk join ann room\npark J\{"data":\{"user":"Ann"\}.*\nevicted$/);
});

test("a recovered socket joins its session's rooms even if its ADMIT crosses the close", async (t) => {
  const { io, node } = await start(t, { recover: true });
  io.on("connection", (socket) => socket.join("news"));
  node.send("open", 1);
  await node.got("accept 1");
  node.send("restore", 1, "/", "ann", 4, state({ pid: "", claim: 0 }), `0{"pid":"${"p".repeat(22)}"}`);
  await node.got("bulk join ann news");
  await node.barrier();
  assert.equal(node.find("join"), undefined);
  io.sockets.sockets.get("ann").join("later");
  await node.got("join 1");
});

test("a recovered socket joins a room of its session with history only when the node has the socket", async (t) => {
  const { io, starling, node } = await start(t, { recover: true });
  io.on("connection", (socket) => {
    void starling.join(socket, "chat", { last: 10 });
    if (socket.id === "ann") node.send("closed", 1);
  });
  for (const [conn, id] of [[1, "ann"], [2, "bob"]]) {
    node.send("open", conn);
    await node.got(`accept ${conn}`);
    node.send("restore", conn, "/", id, 4, state({ pid: "", claim: 0 }), `0{"pid":"${"p".repeat(22)}"}`, ["chat"]);
  }
  await node.got("park");
  await node.got("join with history 2");
  assert.equal(node.find("join with history 1"), undefined);
});

test("an event in the socket's middleware reaches its handler while the worker closes, and its emit the node", async (t) => {
  const { starling, node } = await start(t);
  const [socket, checked, stored] = [await node.connect(1, "ann"), gate(), gate()];
  socket.use((_event, proceed) => checked.then(proceed));
  socket.on("say", async () => socket.nsp.emit("said", await stored));
  const closed = starling.close({ window: 0 });
  node.send("data", 1, '2["say"]');
  node.send("closed", 1);
  await node.barrier();
  checked.open();
  await eventually(() => !socket.connected);
  await node.barrier();
  stored.open(1);
  await closed;
  assert.equal(node.frames.at(-1), 'broadcast 2["said",1]');
});

test("a close warns about the clients that the node has not closed in time", async (t) => {
  const { starling, node, links, warnings } = await start(t);
  await node.connect(1, "ann");
  const pings = setInterval(() => links[0].write(w.begin(17).finish()), 100);
  await starling.close({ window: 0 }).finally(() => clearInterval(pings));
  assert.match(warnings.find(({ code }) => code === "close_incomplete").message, /^1 clients had not left/);
});

test("a node that links while the worker closes gets STOP, and its broadcasts", async (t) => {
  const { io, starling, links, node } = await start(t);
  const stored = gate();
  (await node.connect(1, "ann")).on("disconnect", async () => io.emit("left", await stored));
  const closed = starling.close({ window: 0 });
  await node.got("stop");
  node.frames.length = 0;
  links[0].destroy();
  await node.got("stop");
  stored.open(1);
  await closed;
  assert.deepEqual(node.frames, ["stop", 'broadcast 2["left",1]']);
});

test("the session state that a node stores does not contain the private session id", async (t) => {
  const { node } = await start(t, { recover: true });
  const pid = "p".repeat(22);
  node.send("open", 1);
  await node.got("accept 1");
  node.send("restore", 1, "/", "ann", 4, state({ pid: "", claim: 0 }), `0{"pid":"${pid}"}`);
  assert.equal(await node.got("admit 1"), `admit 1 0{"sid":"ann","pid":"${pid}"}`);
  node.send("closed", 1);
  for (const frame of ["save", "park"]) assert.ok(!(await node.got(frame)).includes(pid));
});

for (const [title, change, lost] of [
  ["nothing has changed", () => {}],
  ["a handler has set what the application restores", (socket) => (socket.nickname = socket.data.nickname = "Annie")],
  ["a handler has added a property", (socket) => (socket.tenant = "north"), "tenant"],
  ["a handler has replaced a default", (socket) => (socket.game = 7), "game"],
  ["a handler has changed an object", (socket) => (socket.session.signedIn = true), "session"],
]) {
  test(`a moved client ${lost ? "reconnects" : "stays"} if ${title}`, async (t) => {
    const { io, node, warnings } = await start(t, { resume: true });
    io.use((socket, proceed) => proceed(void Object.assign(socket, { session: {}, game: null })));
    io.on("connection", (socket) => Object.assign(socket, { drawn: Math.random(), nickname: socket.data.nickname }));
    change((await node.connect(1, "ann")).onAny(() => {}));
    node.send("release", 1);
    await node.got("released 1");
    const saved = node.frames.findLast((frame) => frame.startsWith("save ")).slice("save ".length);
    node.send("open", 2, { resumed: true });
    await node.got("accept 2");
    node.send("restore", 2, "/", "ann", 0, Buffer.from(saved), "0");
    await node.got(lost ? "close 2" : "resumed 2");
    assert.equal(node.find(lost ? "resumed 2" : "close 2"), undefined);
    assert.deepEqual(warnings.map(({ message }) => /^socket\.(\w+) does not move/.exec(message)[1]), lost ? [lost] : []);
  });
}

test("a change inside a socket's property is saved before a reply, so that its client reconnects after a crash", async (t) => {
  const { io, node } = await start(t, { resume: true });
  io.use((socket, proceed) => proceed(void (socket.session = {})));
  const socket = await node.connect(1, "ann");
  await node.got("save");
  node.frames.length = 0;
  socket.session.signedIn = true;
  socket.emit("welcome");
  await node.barrier();
  assert.match(node.find("save"), /"changed":\{"session"/);
  node.frames.length = 0;
  // The periodic check finds a later change.
  socket.session.role = "admin";
  const saved = (await node.got("save")).slice("save ".length);
  node.send("open", 2, { resumed: true });
  await node.got("accept 2");
  node.send("restore", 2, "/", "ann", 0, Buffer.from(saved), "0");
  await node.got("close 2");
  assert.equal(node.find("resumed 2"), undefined);
});
