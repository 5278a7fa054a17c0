// Whole deployments: several instances with Redis and a job, nginx, visitors with public addresses, and tracing agents.

import assert from "node:assert/strict";
import { fileURLToPath } from "node:url";
import { IPV6_VISITOR, VISITORS } from "../deployment.mjs";
import { call, client, limited, next, request } from "../visitors.mjs";
import { admission, each, FRIEND, ordinary, origins, TRANSPORTS } from "../visits.mjs";
import { REDIS } from "./mounts.mjs";
import { program, server } from "./node.mjs";
import { asgi, GUNICORN, UVICORN, wsgi } from "./python.mjs";

/** @typedef {import("../deployment.mjs").Deployment} Deployment @typedef {import("socket.io-client").Socket} Socket */

const FORGED = { "x-forwarded-for": VISITORS[0], "x-forwarded-proto": "https" };
const CROWD = 300;

/** Puts a client of each visitor and transport into a room. @param {Deployment} site @param {string} room @returns {Promise<Socket[]>} */
function members(site, room) {
  return Promise.all(VISITORS.flatMap((from) => Object.values(TRANSPORTS).map(async (options) => {
    const socket = await client(site, { from, client: options });
    assert.equal(socket.refusal, undefined);
    await call(socket, "join", room);
    return Object.assign(socket, { instance: await call(socket, "instance") });
  })));
}

/** A job and then each member send to the room. @param {Deployment} site @param {string} room @param {Socket[]} sockets */
async function conversation(site, room, sockets) {
  const [instance] = site.instances;
  const arrivals = () => Promise.all(sockets.map((socket) => next(socket, "news")));
  const [fromJob] = await Promise.all([arrivals(), instance.run([...instance.scenario.job, room])]);
  assert.deepEqual(new Set(fromJob), new Set(["from the job"]));
  for (const [index, socket] of sockets.entries()) await Promise.all([arrivals(), socket.emit("publish", room, `from member ${index}`)]);
  return each({ ...sockets }, async (socket) => ({ instance: socket.instance, count: await call(socket, "count", room), events: socket.events.splice(0) }));
}

/** Rooms span both instances, also after a restart of one. nginx passes over an instance that has stopped. @param {Deployment} site */
async function team(site) {
  const seen = { ...(await ordinary(site)), forged: await admission(site, { from: VISITORS[1], headers: FORGED }), exposed: await site.exposed() };
  const before = await members(site, "room");
  assert.equal(new Set(before.map(({ instance }) => instance)).size, 2, "the members are on both instances");
  seen.before = await conversation(site, "room", before);
  // Gunicorn waits for open connections before it stops.
  for (const socket of before) if (socket.instance === "second") socket.disconnect();
  const second = site.instances[1];
  await second.deploy("restart");
  const after = [...before.filter(({ instance }) => instance === "first"), ...(await members(site, "room"))];
  seen.restarted = await conversation(site, "room", after);
  for (const socket of after) socket.disconnect();
  second.signal("SIGTERM");
  seen.exit = await limited(second.exited);
  seen.stopped = await conversation(site, "later", await members(site, "later"));
  return seen;
}

/** Counts the results of many simultaneous attempts. @param {number} length @param {() => Promise<unknown>} attempt */
async function tally(length, attempt) {
  const counts = {};
  for (const result of await Promise.all(Array.from({ length }, attempt))) counts[result] = (counts[result] ?? 0) + 1;
  return counts;
}

/** Many users behind one address, after as many failed sign-ins. @param {Deployment} site */
async function crowd(site) {
  const signIn = async (auth) => (await client(site, { client: { ...TRANSPORTS.websocket, auth } })).refusal?.message ?? "admitted";
  const busy = await client(site);
  return {
    refused: await tally(CROWD, () => signIn({ banned: true })),
    clients: await tally(CROWD, () => signIn({})),
    pages: await tally(CROWD, async () => (await request(site, "/page")).status),
    events: await tally(10 * CROWD, () => call(busy, "echo", "answered")),
  };
}

/** @param {Deployment} site */
const publicVisitors = async (site) => ({
  listed: await admission(site),
  stranger: await admission(site, { from: VISITORS[1] }),
  forged: await admission(site, { from: VISITORS[1], headers: FORGED }),
  IPv6: await admission(site.direct({ ipv6: true })),
  exposed: await site.exposed(),
});

/** @param {Deployment} site */
const onlyThroughNginx = async (site) => ({ ...(await ordinary(site)), direct: await admission(site.direct()), exposed: await site.exposed() });

const ON_LOOPBACK = { nginx: "loopback", visit: onlyThroughNginx, always: true };
const TEAM = { instances: 2, redis: true, visit: team };

const NODE_JOB = `require("redis").createClient({ url: process.env.REDIS_URL }).connect().then((redis) => {
    new (require("@socket.io/redis-emitter").Emitter)(redis).to(process.argv[1]).emit("news", "from the job");
    return redis.close();
  });`;

/** @param {string} name @param {Partial<import("../sites.mjs").Scenario> & import("../deployment.mjs").Layout} more */
const nodeTeam = (name, more) => program(name, `(async () => {
    const app = require("express")().set("trust proxy", 1);
    app.use((request, response) => (request.secure ? pages(Object.assign(request, { user: request.ip }), response) : response.redirect("${FRIEND}")));
    const server = http.createServer(app);
    const io = new Server(server, { allowRequest: ({ headers }, done) => done(null, [undefined, "${FRIEND}"].includes(headers.origin)) });
    ${REDIS}
    serve(io);
    server.listen(PORT);
  })();`, { ...TEAM, job: ["node", "-e", NODE_JOB], ...more });

/** @param {string} agent A file of tests/workers/agents. */
const traced = (agent) => nodeTeam(`two instances with the agent of ${agent}`, {
  nginx: "private",
  env: { NODE_OPTIONS: `--require ${JSON.stringify(fileURLToPath(new URL(`../../agents/${agent}.cjs`, import.meta.url)))}` },
  visit: async (site) => ({
    ...(await ordinary(site, { headers: { cookie: "user=ada" } })),
    origins: await origins(site),
    room: await conversation(site, "traced", await members(site, "traced")),
  }),
});

const PYTHON_TEAM = {
  ...TEAM,
  job: ["python", "-c", 'import os, socketio, sys; socketio.RedisManager(os.environ["REDIS_URL"], write_only=True).emit("news", "from the job", room=sys.argv[1])'],
};
const PUBLIC_UVICORN = `${UVICORN} --host 0.0.0.0 --timeout-graceful-shutdown 5`;
const PUBLIC_GUNICORN = `${GUNICORN.replace("127.0.0.1", "[::]")} --graceful-timeout 5`;

const ADDRESS_LIST = `const listed = (address) => ["::ffff:${VISITORS[0]}", "${IPV6_VISITOR}"].includes(address);
  const server = http.createServer((request, response) => (listed(request.socket.remoteAddress) ? pages(request, response) : response.writeHead(403).end()));
  serve(new Server(server.listen(PORT))).use(({ handshake }, next) => next(listed(handshake.address) ? undefined : new Error("not listed")));`;

export default [
  nodeTeam("two instances behind a public nginx", { nginx: "public", always: true }),
  nodeTeam("two instances behind a private nginx", { nginx: "private" }),
  nodeTeam("a crowd behind nginx", { nginx: "public", visit: crowd }),
  ...["opentelemetry", "datadog", "sentry"].map(traced),
  asgi("two instances of Uvicorn", {
    ...PYTHON_TEAM,
    nginx: "public",
    command: `${PUBLIC_UVICORN} --forwarded-allow-ips 198.51.100.0/24`,
    options: { client_manager: 'socketio.AsyncRedisManager(os.environ["REDIS_URL"])' },
    always: true,
  }),
  wsgi("two instances of Gunicorn", { ...PYTHON_TEAM, nginx: "private", command: PUBLIC_GUNICORN, options: { client_manager: 'socketio.RedisManager(os.environ["REDIS_URL"])' } }),
  server("a loopback service behind nginx", ON_LOOPBACK),
  asgi("Uvicorn on loopback behind nginx", ON_LOOPBACK),
  wsgi("Gunicorn on loopback behind nginx", ON_LOOPBACK),
  program("a list of public addresses", ADDRESS_LIST, { visit: publicVisitors, always: true }),
  program("a crowd at one public address", ADDRESS_LIST, { visit: crowd }),
  asgi("public visitors of Uvicorn", { command: PUBLIC_UVICORN, visit: publicVisitors }),
  wsgi("public visitors of Gunicorn", { command: PUBLIC_GUNICORN, visit: publicVisitors }),
];
