// The ways to attach a Socket.IO server in Node.js, and to start its processes.

import { request } from "../visitors.mjs";
import { chat, described, ordinary, TRANSPORTS } from "../visits.mjs";
import { program, server } from "./node.mjs";

export const REDIS = `const publisher = await require("redis").createClient({ url: process.env.REDIS_URL }).connect();
  const subscriber = await publisher.duplicate().connect();
  io.adapter(require("@socket.io/redis-adapter").createAdapter(publisher, subscriber));
  await subscriber.ping();`;
const CLUSTER_ADAPTER = 'io.adapter(require("@socket.io/cluster-adapter").createAdapter());';
const PRIMARY_ADAPTER = 'require("@socket.io/cluster-adapter").setupPrimary();';
/** Node.js reads a socket until the child confirms it, and discards that input. On a busy machine, that can be a client's CONNECT. */
const STOP_READING = `cluster.on("fork", (child) => {
  const send = child.send.bind(child);
  child.send = (message, socket, ...rest) => {
    socket?._handle?.readStop();
    return send(message, socket, ...rest);
  };
});`;
const STICKY_PRIMARY = `${STOP_READING}
  const server = http.createServer();
  require("@socket.io/sticky").setupMaster(server, { loadBalancingMethod: "round-robin" });
  server.listen(PORT, HOST);`;
const STICKY_WORKER = 'require("@socket.io/sticky").setupWorker(io);';
const SHARED_PORT = "await new Promise((done) => server.listen(PORT, HOST, done));";

/**
 * Several stock processes do not serve polling reliably: a session's second request can reach the sticky primary before its id does.
 *
 * @param {import("../sites.mjs").Site} site
 */
async function withoutPolls(site, visitor = { client: TRANSPORTS.websocket }) {
  return { page: await request(site, "/page"), client: await described(site, visitor), chat: await chat(site, visitor) };
}

/** @param {string} name @param {string} primary @param {string} worker @param {Partial<import("../sites.mjs").Scenario>} more */
const cluster = (name, primary, worker, { processes = 2, ...more }) => program(name, `const cluster = require("node:cluster");
  if (cluster.isPrimary) {
    cluster.setupPrimary({ serialization: "advanced" });
    ${primary}
    ${"cluster.fork();".repeat(processes)}
  } else (async () => {
    const server = http.createServer(pages);
    const io = new Server(server);
    ${worker}
    serve(io);
  })();`, { processes, visit: withoutPolls, ...more });

/** @param {string} start */
const npm = (start) => ({ command: "npm start", files: { "package.json": JSON.stringify({ scripts: { start } }) } });

export default [
  program("a port for the constructor", "serve(new Server(PORT));"),
  program("a port for listen", "serve(new Server()).listen(PORT);"),
  program("attach after listen", "const server = http.createServer(pages).listen(PORT, HOST, () => setTimeout(() => serve(new Server().attach(server)), 500));", {
    // Wait before the visit, because the port can refuse a connection while the node takes it over from the
    // application.
    visit: async (site) => {
      await site.established();
      return ordinary(site);
    },
  }),
  program("a fixed port", "serve(new Server(http.createServer(pages).listen({ port: Number(process.env.OWN_PORT), host: HOST })));"),
  program("Express", 'serve(require("socket.io")(require("express")().use(pages).listen(PORT, HOST)));'),
  program("an engine that is bound", `const server = http.createServer(pages).listen(PORT, HOST);
    serve(new Server().bind(require("engine.io").attach(server, { path: "/socket.io" })));`, { pagesOnly: true }),
  program("requests that are routed by hand", `const io = serve(new Server(http.createServer()));
    http.createServer((request, response) => (request.url.startsWith("/socket.io/") ? io.engine.handleRequest(request, response) : pages(request, response)))
      .on("upgrade", (...args) => io.engine.handleUpgrade(...args))
      .listen(PORT, HOST);`, { pagesOnly: true }),
  server("a prefix that a listener removes", {
    setUp: `for (const event of ["request", "upgrade"]) server.prependListener(event, (request) => (request.url = request.url.replace(/^\\/app/, "")));`,
    visit: (site) => ordinary(site, { path: "/app/socket.io/" }),
  }),
  server("two servers on two paths", {
    setUp: 'serve(new Server(server, { path: "/second" }));',
    visit: (site) => ordinary(site, { path: "/second/" }),
  }),
  server("a metrics server that listens first", { setUp: 'http.createServer((_, response) => response.end("private")).listen(0, HOST);' }),
  program("an ES module", "", {
    command: "node server.mjs",
    files: {
      "server.mjs": `import { createServer } from "node:http";
        import { Server } from "socket.io";
        import common from "./common.cjs";
        common.serve(new Server(createServer(common.pages).listen(common.PORT, common.HOST)));`,
    },
  }),
  server("npm start", npm("node server.cjs")),
  server("a start script with NODE_OPTIONS", npm("NODE_OPTIONS=--no-deprecation node server.cjs")),
  server("a file watcher", { command: "node --watch-path server.cjs server.cjs" }),
  program("the Redis adapter", `(async () => {
      const server = http.createServer(pages);
      const io = new Server(server);
      ${REDIS} ${SHARED_PORT}
      serve(io);
    })();`, { redis: true }),
  // On a busy machine, the `node:cluster` scenarios below can lose a WebSocket when they run without Starling. CI
  // therefore runs them only under `starling start`, in start/servers.test.mjs.
  cluster("sticky with the cluster adapter", STICKY_PRIMARY + PRIMARY_ADAPTER, CLUSTER_ADAPTER + STICKY_WORKER, {}),
  cluster("sticky with the Redis adapter", STICKY_PRIMARY, REDIS + STICKY_WORKER, { redis: true }),
  cluster("sticky with one process", STICKY_PRIMARY, STICKY_WORKER, { processes: 1, visit: ordinary }),
  cluster("a cluster on one port", "", REDIS + SHARED_PORT, { redis: true }),
];
