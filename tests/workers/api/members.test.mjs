// The public API of socket.io's server and of the Redis adapter, member by member.
//
// A probe must give the same result on two stock servers with the Redis adapter and on two workers. Every other member
// warns or throws with the remedy, or is listed with the reason. The names come from the packages' declarations.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { describe, test } from "node:test";
import session from "express-session";
import { Server } from "socket.io";
import { listen } from "../../support/ports.mjs";
import { useStarling } from "../../../worker/js/dist/index.js";
import * as harness from "../../support/workers/harness.mjs";
import { startRedis } from "../../support/workers/redis.mjs";

const { connect, connectTo, eventually, next } = harness;
const redis = await startRedis();
const ACK_MS = 20_000;

const DECLARATIONS = {
  Server: ["socket.io/dist/index Server"],
  Namespace: ["socket.io/dist/namespace Namespace"],
  Socket: ["socket.io/dist/socket Socket"],
  Operator: ["socket.io/dist/broadcast-operator BroadcastOperator"],
  RemoteSocket: ["socket.io/dist/broadcast-operator RemoteSocket"],
  Client: ["socket.io/dist/client Client"],
  Adapter: ["socket.io-adapter/dist/in-memory-adapter Adapter", "@socket.io/redis-adapter/dist/index RedisAdapter"],
  Engine: ["engine.io/build/server BaseServer", "engine.io/build/server Server"],
  Connection: ["engine.io/build/socket Socket"],
  Options: [
    "socket.io/dist/index ServerOptions",
    "engine.io/build/server ServerOptions",
    "engine.io/build/server AttachOptions",
  ],
};

function declaredIn(place) {
  const [file, type] = place.split(" ");
  const source = readFileSync(new URL(`../../../worker/js/node_modules/${file}.d.ts`, import.meta.url), "utf8");
  const [body] = source.match(new RegExp(`^[\\w ]*(class|interface) ${type}\\b[^]*?^}`, "m"));
  const members = body.matchAll(/^ {4}(?:readonly |get |set )?(?!constructor)([a-z]\w*)\??[:(<]/gm);
  return Array.from(members, ([, name]) => name);
}

/** "A,B: x y" stands for A.x, A.y, B.x and B.y. */
function expand(title) {
  const [types, names] = title.split(": ");
  return types.split(",").flatMap((type) => names.split(" ").map((name) => `${type}.${name}`));
}

const sorted = (items) => [...items].map(String).sort();
const ids = (sockets) => sockets.map(({ id }) => id);

/** Each receives the object of its type, and the scene. Ann is on the first server, and Bob on the second. */
const PROBES = {
  "Server,Namespace,Socket,Operator: emit to in except compress local"(it) {
    for (const [n, each] of [it, it.to("bob"), it.in(["all", "ann"]), it.except("bob"), it.local].entries()) {
      each.compress(false).emit("n", n, Buffer.from([n]));
    }
  },
  "Server,Namespace,Socket,Operator: volatile": (it, { ann }) => (it.volatile.emit("n", 1), next(ann, "n")),
  "Server,Namespace,Socket: send write": (it) => void it.send(1).write(2),
  "Server,Namespace,Socket,Operator,RemoteSocket: timeout emitWithAck": async (it) =>
    sorted([await it.timeout(ACK_MS).emitWithAck("name")].flat()),
  "Server,Namespace,Operator: fetchSockets": async (it) => ids(await it.fetchSockets()),
  // With the Redis adapter it omits the other servers' sockets.
  "Server,Namespace,Operator: allSockets": async (it) => [...(await it.in("ann").allSockets())],
  async "Server,Namespace,Operator: socketsJoin socketsLeave"(it, { io }) {
    it.socketsJoin("new");
    it.socketsLeave("ann");
    await eventually(async () => (await io.in("new").except("ann").fetchSockets()).length === 2);
  },
  "Server,Namespace,Operator: disconnectSockets": (it, { ann, bob }) => (
    it.disconnectSockets(true),
    Promise.all([next(ann, "disconnect"), next(bob, "disconnect")])
  ),
  async "Server,Namespace: serverSideEmit serverSideEmitWithAck"(it, { other }) {
    other.on("double", (n, reply) => reply(2 * n));
    it.serverSideEmit("notice", { a: 1 });
    return [await next(other, "notice"), await it.serverSideEmitWithAck("double", 2)];
  },
  async "Server,Namespace: use"(it, { other, place }) {
    for (const each of [it, other]) each.use((_socket, done) => done(Object.assign(new Error("no"), { data: 1 })));
    const [{ message, data }] = await next(harness.client(place), "connect_error");
    return [message, data];
  },
  async "Server: of sockets path connectTimeout serveClient encoder"(io, { other, place }) {
    for (const each of [io, other]) each.of(/^\/team-\d$/).on("connection", (socket) => socket.send(socket.nsp.name));
    const greeting = await next(harness.client(place, { namespace: "/team-1" }), "message");
    return [
      greeting,
      io.sockets.name,
      io.path(),
      io.connectTimeout(),
      io.serveClient(),
      io.encoder.encode({ type: 1 }),
    ];
  },
  "Server: close": async (io, { socket }) => (await Promise.all([next(socket, "disconnect"), io.close()]))[0],
  "Namespace: name sockets server adapter": (it, { io }) => [
    it.name,
    [...it.sockets.keys()],
    it.server === io,
    it.adapter.nsp === it,
  ],
  "Socket: id nsp recovered handshake data connected disconnected": (it) => [
    it.id,
    it.nsp.name,
    it.recovered,
    sorted(Object.keys(it.handshake)),
    it.handshake.address,
    it.data,
    it.connected,
    it.disconnected,
  ],
  "Socket,Client: client conn request": ({ conn, request }, { socket }) => [
    conn === socket.client.conn,
    request.method,
    request.url,
    request.rawHeaders.includes("websocket"),
    request.socket.remoteAddress,
  ],
  "Socket: broadcast": (it) => it.broadcast.emit("n", 1),
  async "Socket,RemoteSocket: join leave rooms emit disconnect"(it, { io, ann, bob }) {
    it.join("new");
    it.leave("all");
    const [{ rooms }] = await io.in(it.id).fetchSockets();
    const before = [...rooms];
    it.emit("n", 1);
    it.disconnect();
    return [before, await next(it.id === ann.id ? ann : bob, "disconnect")];
  },
  async "Socket: use onAny prependAny offAny listenersAny"(it, { ann }) {
    const seen = [];
    it.onAny(() => seen.push("on")).prependAny(() => seen.push("first"));
    it.use(([event], done) => done(void seen.push(event)));
    ann.emit("n");
    await next(it, "n");
    return [seen, it.listenersAny().length, it.offAny().listenersAny().length];
  },
  "Socket: onAnyOutgoing prependAnyOutgoing offAnyOutgoing listenersAnyOutgoing"(it, { io }) {
    const seen = [];
    it.onAnyOutgoing((event) => seen.push(event)).prependAnyOutgoing(() => seen.push("first"));
    it.emit("direct");
    io.emit("broadcast");
    return [seen, it.listenersAnyOutgoing().length, it.offAnyOutgoing().listenersAnyOutgoing().length];
  },
  "RemoteSocket: id data handshake": ({ id, data, handshake }) => [
    id,
    data,
    sorted(Object.keys(handshake)),
    handshake.session.user,
  ],
  "Adapter: nsp rooms sids uid requestsTimeout init serverCount allRooms socketRooms sockets": async (it, { ann }) => [
    [it.nsp.name, [...it.rooms.keys()], [...it.sids.keys()], typeof it.uid, it.requestsTimeout, it.init()],
    [
      await it.serverCount(),
      [...(await it.allRooms())],
      [...it.socketRooms(ann.id)],
      [...(await it.sockets(new Set(["ann"])))],
    ],
  ],
  "Adapter: addAll del delAll"(it, { io, ann }) {
    const seen = [];
    for (const event of ["create-room", "join-room", "leave-room", "delete-room"])
      it.on(event, (...args) => seen.push([event, args]));
    for (const change of [
      () => it.delAll(ann.id),
      () => it.addAll(ann.id, new Set(["all", "x"])),
      () => it.del(ann.id, "all"),
    ]) {
      change();
      io.to("all").emit("n", seen.length);
    }
    return seen;
  },
  "Server,Engine: engine clientsCount generateId opts upgrades": (_it, { io: { engine } }) => [
    engine.clientsCount,
    typeof engine.generateId({}),
    typeof engine.opts,
    engine.upgrades("polling")[0],
    engine.upgrades("websocket"),
  ],
  async "Engine: use"(it, { other, place }) {
    for (const each of [it, other.engine]) each.use((_request, response) => response.writeHead(418).end());
    return (await fetch(`${place.url}/socket.io/?EIO=4&transport=polling`)).status;
  },
  "Engine,Connection: close": async (it, { ann }) => (it.close(), (await next(ann, "disconnect"))[0]),
  "Connection: protocol request remoteAddress transport upgrading upgraded readyState": (it) => [
    it.protocol,
    it.request.url,
    it.remoteAddress,
    it.transport.name,
    Boolean(it.upgrading),
    it.upgraded,
    it.readyState,
  ],
  "Connection: write send": (it) => new Promise((sent) => it.write('2["n",1]').send('2["n",2]', {}, () => sent())),
};

const WARNED_OPTIONS = {
  pingInterval: 1000,
  pingTimeout: 1000,
  maxHttpBufferSize: 1000,
  allowEIO3: true,
  cors: { origin: "https://example.com" },
  perMessageDeflate: true,
  initialPacket: "2[]",
  allowUpgrades: false,
};
const REFUSED = [
  "Server: adapter attachApp",
  "Engine: attach handleRequest handleUpgrade onWebTransportSession",
  "Adapter: pubClient subClient",
];

const WITHOUT_PROBE = {
  "called by socket.io in the probes": [
    "Adapter: broadcast broadcastWithAck fetchSockets addSockets delSockets disconnectSockets serverSideEmit close",
  ],
  "tested in other files": [
    "Server: listen attach bind httpServer",
    "Adapter: persistSession restoreSession",
    "Options: path adapter parser connectionStateRecovery allowRequest transports cookie",
  ],
  "implemented by socket.io above the engine": ["Options: serveClient connectTimeout cleanupEmptyChildNamespaces"],
  "tune a transport that the nodes replace, as the guide states": [
    "Adapter: parser publishOnSpecificResponseChannel",
    "Engine: httpServer",
    "Options: upgradeTimeout httpRequestBodyTimeout httpCompression maxBufferedChunks wsEngine",
    "Options: destroyUpgrade destroyUpgradeTimeout addTrailingSlash",
  ],
};

function application(io) {
  // The database client of a real store refers to itself.
  const store = new session.MemoryStore();
  store.client = { store };
  const sessions = session({ store, secret: "secret", resave: false, saveUninitialized: false });
  io.use((socket, done) => sessions(socket.handshake, { end() {} }, done));
  io.on("connection", (socket) => {
    socket.data.name = socket.handshake.session.user = socket.handshake.auth.name;
    socket.join(["all", socket.data.name]);
  });
}

/** The probe's result and the events of both clients, with names in place of ids. */
async function observe(type, probe, servers, places) {
  const [ann, socket] = await connectTo(servers[0], places[0], { auth: { name: "ann" } });
  const [bob] = await connectTo(servers[1], places[1], { auth: { name: "bob" } });
  const [{ io }, { io: other }] = servers;
  const names = { [ann.id]: "id of ann", [bob.id]: "id of bob" };
  for (const client of [ann, bob]) client.on("name", (reply) => reply(client.auth.name));
  await eventually(async () => (await io.fetchSockets()).length === 2);
  const [RemoteSocket] = await io.in("bob").fetchSockets();
  const subjects = {
    Server: io,
    Namespace: io.sockets,
    Socket: socket,
    Operator: io.in([]),
    RemoteSocket,
    Client: socket.client,
    Adapter: io.sockets.adapter,
    Engine: io.engine,
    Connection: socket.conn,
  };
  const result = await probe(subjects[type], { io, other, socket, ann, bob, place: places[0] });
  // The probe may have closed the first server.
  await (socket.connected ? io : other).timeout(ACK_MS).emitWithAck("name");
  return JSON.stringify(
    [result, ann.events, bob.events],
    (_key, value) => (typeof value === "string" && names[value]) || value,
  );
}

describe("members", () => {
  const nodes = harness.sharedNodes(1);

  test("every declared member is accounted for", () => {
    const titles = [
      ...Object.keys(PROBES),
      ...REFUSED,
      ...Object.values(WITHOUT_PROBE).flat(),
      `Options: ${Object.keys(WARNED_OPTIONS).join(" ")}`,
    ];
    const declared = Object.entries(DECLARATIONS).flatMap(([type, places]) =>
      places.flatMap(declaredIn).map((name) => `${type}.${name}`),
    );
    assert.ok(declared.length > 150, `only ${declared.length} members were found`);
    const known = new Set(titles.flatMap(expand));
    assert.deepEqual(
      declared.filter((member) => !known.has(member)),
      [],
    );
  });

  for (const [title, probe] of Object.entries(PROBES)) {
    const [types, names] = title.split(": ");
    for (const type of types.split(",")) {
      test(`${type}: ${names}`, async () => {
        const stock = [await redis.startServer(application), await redis.startServer(application)];
        const expected = await observe(type, probe, stock, stock);
        const workers = await harness.startTwoWorkers(nodes, application);
        assert.equal(await observe(type, probe, workers, [nodes[0], nodes[0]]), expected);
      });
    }
  }

  test("each option that the node replaces gets a warning", async () => {
    const [io, warnings] = [new Server({ ...WARNED_OPTIONS, transports: ["websocket", "webtransport"] }), []];
    await (await useStarling(io, { url: nodes[0].admin, onWarning: ({ message }) => warnings.push(message) })).close();
    for (const start of [...Object.keys(WARNED_OPTIONS), "webtransport"]) {
      assert.ok(
        warnings.some((message) => message.startsWith(start)),
        start,
      );
    }
  });

  test("each kind of operation before the first link gets a warning", async () => {
    const calls = [(io) => io.emit("n"), (io) => io.timeout(1).emit("n", () => {}), (io) => io.socketsLeave("a")];
    for (const call of calls) {
      const [io, warnings] = [new Server(), []];
      const linking = useStarling(io, { url: nodes[0].admin, onWarning: ({ message }) => warnings.push(message) });
      call(io);
      await (await linking).close();
      assert.match(warnings[0], /are lost while no node is linked/);
    }
  });

  test("a raw Engine.IO message is refused with the remedy, and the link stays open", async () => {
    const [ann, socket] = await connectTo(await harness.startWorker(nodes, application), nodes[0]);
    for (const raw of ["hello", "", "3 apples", "5", '{"a":1}', Buffer.from([1])])
      assert.throws(() => socket.conn.send(raw), /use socket.emit/);
    socket.emit("n");
    await next(ann, "n");
  });

  test("the members that cannot work name the remedy", async () => {
    const { io, warnings } = await harness.startWorker(nodes, application);
    for (const call of [() => io.adapter({}), () => io.attachApp({}), () => io.engine.attach({})])
      assert.throws(call, /remove/);
    const http = createServer(io.engine.handleRequest).on("upgrade", io.engine.handleUpgrade);
    const url = await listen(http);
    harness.defer(() => http.close());
    for (const transport of ["polling", "websocket"]) {
      await assert.rejects(connect({ url }, { transports: [transport] }));
    }
    await new Promise((close) => io.engine.onWebTransportSession({ close }));
    assert.equal(io.sockets.adapter.pubClient ?? io.sockets.adapter.subClient, undefined);
    assert.deepEqual(harness.codes({ warnings }), [...Array(3).fill("direct_connection"), "unsupported", "unsupported"]);
  });
});
