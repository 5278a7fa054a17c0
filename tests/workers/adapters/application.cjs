// An application with no line for Starling, whose clients can call each operation of its adapter.
// ADAPTER is a name in adapters.cjs, and STYLE is a name in `STYLES`.

const cluster = require("node:cluster");
const { createServer } = require("node:http");
const { Server } = require("socket.io");
const adapters = require("./adapters.cjs");

const { ADAPTER, STYLE = "call", RECOVERY, PARSER } = process.env;
const PORT = 3000;
const options = { connectionStateRecovery: RECOVERY && {}, parser: PARSER && require(PARSER) };
const createAdapter = async () => adapters[ADAPTER]?.();
const http = createServer((_, response) => response.end("page"));

/** @param {import("socket.io").Socket} socket */
function callsOf(socket) {
  const { nsp } = socket;
  return {
    pid: () => process.pid,
    adapter: () => ({ name: nsp.adapter.constructor.name, hasClient: Boolean(nsp.adapter.pubClient) }),
    setAdapter: async () => void nsp.server.adapter(await createAdapter()),
    serverCount: () => nsp.adapter.serverCount(),
    emit: (rooms, value) => nsp.to(rooms).emit("event", value),
    others: (value) => socket.to("all").emit("event", value),
    local: (value) => nsp.local.emit("event", value),
    volatile: (room, value) => nsp.volatile.to(room).emit("event", value),
    ack: () => socket.emitWithAck("identify"),
    acks: () => nsp.timeout(30_000).emitWithAck("identify"),
    members: async (room) => (await nsp.in(room).fetchSockets()).map(({ id }) => id),
    rooms: () => [...socket.rooms],
    roomEvents: () => socket.data.roomEvents,
    join: (room) => nsp.socketsJoin(room),
    leave: (room) => nsp.socketsLeave(room),
    ban: (room) => nsp.in(room).disconnectSockets(),
    peers: () => nsp.serverSideEmitWithAck("pid"),
  };
}

/** @param {import("socket.io").Namespace} namespace */
function serveNamespace(namespace) {
  namespace.on("pid", (reply) => reply(process.pid));
  for (const event of ["join-room", "leave-room"]) {
    namespace.adapter.on(event, (room, id) => namespace.sockets.get(id)?.data.roomEvents?.push(`${event} ${room}`));
  }
  namespace.on("connection", (socket) => {
    socket.join("all");
    socket.data.roomEvents = [];
    socket.on("call", async (name, args, reply) => reply(await callsOf(socket)[name](...args)));
    socket.on("disconnect", () => console.log(`${socket.id} has left`));
  });
}

/** @param {Server} io */
function serve(io) {
  serveNamespace(io.sockets);
  io.on("new_namespace", serveNamespace);
  io.of(/^\/team-/);
  process.once("SIGTERM", () => {
    console.log(`stopping with ${io.sockets.sockets.size} sockets`);
    io.close(() => setTimeout(process.exit, 100));
  });
}

/** The ways to set an adapter. */
const STYLES = {
  async call() {
    const io = new Server(http, options);
    if (ADAPTER) io.adapter(await createAdapter());
    serve(io);
    http.listen(PORT);
  },
  async option() {
    serve(new Server(http, { ...options, adapter: await createAdapter() }));
    http.listen(PORT);
  },
  /** A client calls `setAdapter`. */
  late: () => serve(new Server(http.listen(PORT), options)),
  cluster() {
    if (cluster.isWorker) return STYLES.call();
    require("@socket.io/cluster-adapter").setupPrimary();
    cluster.setupPrimary({ serialization: "advanced" });
    cluster.fork();
    cluster.fork();
  },
  async nest() {
    require("reflect-metadata");
    const factory = await createAdapter();
    class RedisIoAdapter extends require("@nestjs/platform-socket.io").IoAdapter {
      createIOServer(...args) {
        return super.createIOServer(...args).adapter(factory);
      }
    }
    class Gateway {
      afterInit = serve;
    }
    class Application {}
    require("@nestjs/websockets").WebSocketGateway()(Gateway);
    require("@nestjs/common").Module({ providers: [Gateway] })(Application);
    const app = await require("@nestjs/core").NestFactory.create(Application, { logger: false });
    await app.useWebSocketAdapter(new RedisIoAdapter(app)).listen(PORT);
  },
};

STYLES[STYLE]();
