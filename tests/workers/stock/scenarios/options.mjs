// The server options of socket.io and engine.io. Options that do not affect each other share a scenario.

import parser from "socket.io-msgpack-parser";
import { pause } from "../../../support/wait.mjs";
import { call, client, endpoint, eventually, next, openWebSocket, polling, recorded, request, websocket } from "../visitors.mjs";
import { admission, chat, each, FRIEND, largePoll, ordinary, origins, session, sizes, TRANSPORTS } from "../visits.mjs";
import { server } from "./node.mjs";

/** @typedef {import("../sites.mjs").Site} Site */

/** @param {Site} site */
const bundles = (site, path = "/socket.io/") =>
  each({ script: "socket.io.js", module: "socket.io.esm.min.js", map: "socket.io.min.js.map" }, (file) => request(site, path + file));

/** @param {Site} site */
const oldClient = async (site, path) => ({ polling: await polling(site, { path, revision: 3 }), upgrade: await websocket(site, { path, revision: 3 }) });

/** Whether a limit of one second has ended this wait. The limits of a node are at least five seconds. @param {Promise<unknown>} end */
const endsEarly = (end) => Promise.race([end.then(() => true), pause(4000).then(() => false)]);

const CORS = {
  "a list with credentials": `{ origin: ["${FRIEND}"], credentials: true, methods: ["GET"], allowedHeaders: ["x-other"], exposedHeaders: ["x-id"], maxAge: 5 }`,
  "any origin": `{ origin: "*" }`,
  "an undefined origin": "{ origin: undefined, credentials: true }",
  "a reflected origin": "{ origin: true, optionsSuccessStatus: 200 }",
  "a pattern": "{ origin: /friend/, preflightContinue: true }",
  "a function that fails": `{ origin: (origin, done) => done(/stranger/.test(origin) ? new Error("no") : null, true) }`,
  "a delegate": `(request, done) => done(null, { origin: request.headers.origin === "${FRIEND}" })`,
};

export default [
  server("default options", {
    always: true,
    visit: async (site) => ({
      ...(await ordinary(site)),
      origins: await origins(site),
      bundles: await bundles(site),
      sizes: await sizes(site, 1e6),
      large: await largePoll(site),
      old: await oldClient(site),
      "no slash": await polling(site, { path: "/socket.io" }),
      "other path": await polling(site, { path: "/elsewhere/" }),
      malformed: await each({ transport: endpoint("pigeon"), session: `${endpoint("polling")}&sid=unknown` }, (target) => request(site, target)),
    }),
  }),
  server("path and limits", {
    always: true,
    options: { path: '"/live/io"', addTrailingSlash: "false", serveClient: "false", maxHttpBufferSize: "5000", pingInterval: "41000", pingTimeout: "42000", allowEIO3: "true" },
    visit: async (site, visitor = { path: "/live/io" }) => ({
      ...(await ordinary(site, visitor)),
      sizes: await sizes(site, 5000, visitor),
      old: await oldClient(site, visitor.path),
      bundles: await bundles(site, "/live/io/"),
      "other path": await polling(site),
    }),
  }),
  server("cookie and compression", {
    options: { cookie: '{ name: "route", sameSite: "strict" }', perMessageDeflate: "true", httpCompression: "false", wsEngine: 'require("ws").Server', maxHttpBufferSize: "3e6" },
    visit: async (site) => ({ ...(await ordinary(site)), large: await largePoll(site), sizes: await sizes(site, 3e6) }),
  }),
  server("only WebSocket", { options: { transports: '["websocket"]' }, visit: (site) => ordinary(site, { client: TRANSPORTS.websocket }) }),
  server("only polling", { options: { transports: '["polling"]' }, visit: (site) => ordinary(site, { client: TRANSPORTS.polling }) }),
  server("no upgrades", { options: { allowUpgrades: "false" } }),
  server("MessagePack", { options: { parser: 'require("socket.io-msgpack-parser")' }, visit: (site) => ordinary(site, { client: { parser } }) }),
  server("initial packet", {
    options: { initialPacket: `'2["first",1]'` },
    visit: async (site) => ({ events: (await client(site, { client: TRANSPORTS.websocket })).events }),
  }),
  server("heartbeat", {
    options: { pingInterval: "1000", pingTimeout: "4000" },
    async visit(site) {
      const silent = openWebSocket(site, endpoint("websocket"));
      silent.once("message", () => silent.send('40{"name":"silent"}'));
      return { reason: await recorded(site, "disconnect of silent") };
    },
  }),
  server("timeouts", {
    options: { connectTimeout: "1000", upgradeTimeout: "1000", httpRequestBodyTimeout: "1000", maxBufferedChunks: "5", destroyUpgradeTimeout: "100" },
    async visit(site) {
      const closed = (target) => new Promise((done) => openWebSocket(site, target).on("close", done));
      const post = async (send) => request(site, await session(site), { method: "POST", send });
      const waits = {
        connectTimeout: endsEarly(closed(endpoint("websocket"))),
        upgradeTimeout: endsEarly(closed((await session(site)).replace("polling", "websocket"))),
        httpRequestBodyTimeout: endsEarly(post((sent) => sent.write("4"))),
        destroyUpgradeTimeout: endsEarly(closed("/unserved")),
        maxBufferedChunks: post((sent) => [...'42["many chunks"]'].map((chunk) => sent.write(chunk)) && sent.end()).then(({ status }) => status !== 200),
      };
      return each(waits, (wait) => wait);
    },
  }),
  server("a second WebSocket server", {
    options: { destroyUpgrade: "false", adapter: 'require("socket.io-adapter").Adapter' },
    setUp: `const raw = new (require("ws").Server)({ noServer: true });
      server.on("upgrade", (request, socket, head) => request.url === "/raw" &&
        setTimeout(() => raw.handleUpgrade(request, socket, head, (client) => client.send(request.socket.remoteAddress)), 1100));`,
    visit: async (site) => ({ ...(await admission(site)), raw: await websocket(site, {}, "/raw") }),
  }),
  server("dynamic namespaces", {
    options: { cleanupEmptyChildNamespaces: "true" },
    setUp: `serve(io.of(/^\\/team-/)); io.on("new_namespace", ({ name }) => record("namespaces", name));`,
    async visit(site) {
      (await client(site, { namespace: "/team-1", client: { ...TRANSPORTS.websocket, auth: { name: "first" } } })).disconnect();
      await recorded(site, "disconnect of first");
      return { chat: await chat(site, { namespace: "/team-1" }), created: site.journal().namespaces };
    },
  }),
  ...[true, false].map((skips) => server(`recovery that ${skips ? "skips" : "runs"} middleware`, {
    options: { connectionStateRecovery: `{ maxDisconnectionDuration: 60000, skipMiddlewares: ${skips} }` },
    setUp: `io.use((socket, next) => next(record("middleware", socket.recovered)));`,
    async visit(site) {
      const { away, sender } = await each({ away: 0, sender: 0 }, (_, name) => client(site, { client: { ...TRANSPORTS.websocket, auth: { name } } }));
      for (const socket of [away, sender]) await call(socket, "join", "room");
      await Promise.all([next(away, "news"), next(sender.emit("publish", "room", "seen"), "news")]);
      away.io.engine.close();
      await recorded(site, "disconnect of away");
      await next(sender.emit("publish", "room", "missed"), "news");
      await next(away.connect(), "connect");
      return { complete: await eventually(() => away.events.length > 1), recovered: away.recovered, events: away.events, journal: site.journal() };
    },
  })),
  ...Object.entries(CORS).map(([name, cors]) => server(`CORS with ${name}`, { options: { cors }, visit: origins, always: true })),
];
