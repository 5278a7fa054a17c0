// Visitors share no state of a connection, and under `starling start` the application sees them as a stock server does.

import assert from "node:assert/strict";
import { Agent } from "node:http";
import { connect } from "node:net";
import { delimiter, dirname } from "node:path";
import { describe, test } from "node:test";
import { caller, launch, POLLING, rawRequest, upgrade } from "./callers.mjs";
import { inPackage, server } from "./harness.mjs";

const START = ["start"];
const node = (t, words, source, variables) => launch(t, words, "node server.js", { "server.js": source }, variables);
const FORWARDED = ["Host: chat.example", "Connection: close", "X-Forwarded-For: 203.0.113.5", "X-Forwarded-Proto: https"];

const STATEFUL = server(`
const current = new (require("async_hooks").AsyncLocalStorage)();
const signIn = ({ headers, socket }) => headers.authorization && current.enterWith((socket.user = headers.authorization));
const user = ({ socket }) => socket.user ?? current.getStore() ?? "nobody";
http.prependListener("request", signIn).prependListener("upgrade", signIn);
app.get("/me", (request, response) => response.send(user(request)));
let failing;
app.post("/sign-up", (request, response) => response.end(void (failing = request.socket)));
app.post("/order", (_, response) => response.end(void failing.destroy()));
io.on("connection", (socket) => socket.on("me", (reply) => reply(user(socket.request), signIn(socket.request))));`);
const ANN = { authorization: "ann" };

describe("connections to the application", { concurrency: 2 }, () => {
  test("a visitor gets neither the state nor the errors of another", async (t) => {
    const app = await node(t, START, STATEFUL);
    const [ann, stranger] = [caller(app, "127.0.0.2"), caller(app, "127.0.0.2")];
    for (const transport of ["polling", "websocket"]) {
      assert.equal((await ann("/me", { headers: ANN })).body, "ann");
      assert.equal((await stranger("/me")).body, "nobody");
      assert.equal((await ann("/sign-up", { method: "POST" })).status, 200);
      assert.equal((await stranger("/order", { method: "POST" })).status, 200);
      const clients = [{}, ANN, {}].map((headers) => app.client({ transports: [transport], extraHeaders: { ...headers } }));
      const users = () => Promise.all(clients.map((client) => client.emitWithAck("me")));
      assert.deepEqual([await users(), await users()], Array(2).fill(["nobody", "ann", "nobody"]));
    }
  });

  test("a visitor stays on its connection and its process, and visitors spread over the processes", async (t) => {
    const app = await node(t, [...START, "--workers", "2"], server(`
      http.on("connection", (socket) => (socket.requests = 0));
      app.get("/count", ({ socket }, response) => response.send(process.pid + " " + ++socket.requests));`));
    const processes = new Set();
    await app.serving(2);
    await app.until(async () => {
      const visit = caller(app, "127.0.0.2");
      const [pid] = (await visit("/count")).body.split(" ");
      if ((await visit("/count")).body === `${pid} 2` && (await visit("/count")).body === `${pid} 3`) processes.add(pid);
      return processes.size === 2;
    });
  });

  test("a proxy can upgrade over HTTP/1.0 and repeat the host, also for the application's own WebSocket", async (t) => {
    const source = server(`http.on("upgrade", ({ url }, socket) => url === "/own" &&
      socket.pipe(socket).write("HTTP/1.1 101 Switching Protocols\\r\\nConnection: upgrade\\r\\nUpgrade: websocket\\r\\n\\r\\n"));`);
    const app = await node(t, START, source, { STARLING_SERVER__TRUSTED_PROXIES: "127.0.0.1/32" });
    const upgrading = ["Connection: upgrade", "Upgrade: websocket", "Sec-WebSocket-Version: 13", "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ=="];
    // A masked text frame with the packet that connects to the main namespace.
    const frame = Buffer.from([0x81, 0x82, 0, 0, 0, 0, ...Buffer.from("40")]);
    for (const [target, reply] of [[POLLING.replace("polling", "websocket"), '40{"sid"'], ["/own", String(frame)]]) {
      let received = "";
      const socket = connect(app.port, "127.0.0.1").on("data", (data) => (received += data)).on("error", () => {});
      t.after(() => socket.destroy());
      socket.write([`GET ${target} HTTP/1.0`, "Host: chat.example", "Host: chat.example", ...upgrading, "", ""].join("\r\n"));
      await app.until(() => received.includes("\r\n\r\n"));
      assert.match(received, /^HTTP\/1\.1 101/);
      socket.write(frame);
      await app.until(() => received.includes(reply));
    }
    assert.equal((await rawRequest(app, "127.0.0.1", ["GET / HTTP/1.0", "Host: chat.example", "Host: other.example"])).status, "400");
  });

  test("server.upstream_pool shares them between visitors if the node acts as a proxy", async (t) => {
    const app = await node(t, START, STATEFUL, { STARLING_SERVER__UPSTREAM_POOL: "true", STARLING_SERVER__TRUSTED_PROXIES: "127.0.0.1/32" });
    await app.until(async () => {
      await caller(app, "127.0.0.2")("/me", { headers: ANN });
      return (await caller(app, "127.0.0.3")("/me")).body === "ann";
    });
  });
});

const OPTIONS = `
const ends = ({ remoteAddress, remotePort, localAddress, localPort }) => [remoteAddress, remotePort, localAddress, localPort];
const server = require("http").createServer({ maxHeaderSize: 32768, keepAliveTimeout: 700000 }, (request, response) => {
  const { url, socket, httpVersion, rawHeaders, headersDistinct } = request;
  if (url === "/destroy") return socket.destroy();
  if (url === "/last") response.setHeader("Connection", "close");
  if (url === "/guard") server.on("connection", (socket) => socket.remoteAddress.endsWith(".3") && socket.destroy());
  response.end(JSON.stringify(url === "/ends" ? { ends: ends(socket) } : { ends: ends(socket), url, httpVersion, rawHeaders, headersDistinct }));
});
server.maxHeadersCount = 20;
require("socket.io")(server, { serveClient: false, perMessageDeflate: true, upgradeTimeout: 3000 }).on("connection", (socket) =>
  socket.on("address", (reply) => reply([socket.handshake.address, socket.request.socket.localPort === Number(process.env.PORT)])));
server.listen(process.env.PORT);`;

/** @param {import("./harness.mjs").Application} app */
async function visitNode(app) {
  const visit = caller(app, "127.0.0.2");
  const cookie = (size) => ({ headers: { cookie: "x".repeat(size) } });
  const agent = new Agent({ localAddress: "127.0.0.2" });
  const address = () => app.client({ agent, transports: ["websocket"] }).emitWithAck("address");
  const seen = { requests: [], sizes: [] };
  for (const lines of [
    ["GET / HTTP/1.0"],
    ["GET / HTTP/1.1", ...FORWARDED, "x_real_IP: 1", "Proxy-Authorization: a", "CDN-Loop: starling,starling,starling,starling"],
    ["POST / HTTP/1.1", ...FORWARDED, "Expect: 100-continue", "Content-Length: 0"],
    ["GET /ends HTTP/1.1", ...FORWARDED, ...Array.from({ length: 200 }, (_, index) => `x-${index}: 1`)],
    [`GET http://chat.example${POLLING} HTTP/1.1`, ...FORWARDED],
    ["GET /socket.io/socket.io.js HTTP/1.1", ...FORWARDED],
  ])
    seen.requests.push(await rawRequest(app, "127.0.0.2", lines));
  for (const options of [cookie(30_000), cookie(34_000)])
    seen.sizes.push((await visit("/", options)).status, (await visit(POLLING, options)).status, await upgrade(app, options));
  return {
    ...seen,
    keepAlive: (await visit("/")).headers["keep-alive"],
    last: (await visit("/last")).headers.connection,
    destroyed: (await visit("/destroy")).status,
    address: await address(),
    guardedAddress: await visit("/guard").then(address),
    barred: [(await caller(app, "127.0.0.3")(POLLING)).status, await upgrade(app, { localAddress: "127.0.0.3" })],
  };
}

const WSGI = `import json, socketio
KEYS = ("HTTP_", "REMOTE_", "SERVER_PORT", "SCRIPT_NAME", "wsgi.url_scheme")
def page(environ, respond):
    respond("200 OK", [])
    return [json.dumps({key: environ[key] for key in sorted(environ) if key.startswith(KEYS)}).encode()]
sio = socketio.Server(async_mode="threading")
sio.on("connect", lambda *_: True)
app = socketio.WSGIApp(sio, page)`;
const ASGI = `import json, socketio
async def page(scope, receive, send):
    await send({"type": "http.response.start", "status": 200})
    seen = {key: repr(scope[key]) for key in ("client", "server", "scheme", "headers")}
    await send({"type": "http.response.body", "body": json.dumps(seen).encode()})
sio = socketio.AsyncServer(async_mode="asgi")
sio.on("connect", lambda *_: True)
app = socketio.ASGIApp(sio, page)`;
const PYTHON = {
  "gunicorn -b 127.0.0.1:PORT --threads 9 app:app": WSGI,
  "uvicorn --port PORT --lifespan off --ws-per-message-deflate false app:app": ASGI,
};

/** Both servers trust the first address as a proxy. @param {import("./harness.mjs").Application} app */
async function visitPython(app) {
  const absolute = await rawRequest(app, "127.0.0.2", [`GET http://chat.example${POLLING} HTTP/1.1`, ...FORWARDED]);
  const seen = [await upgrade(app), absolute.status, /"sid"/.test(absolute.seen)];
  for (const address of ["127.0.0.1", "127.0.0.2"]) {
    for (const header of ["SCRIPT_NAME: /page", "X-Forwarded-Ssl: off"])
      seen.push(await rawRequest(app, address, ["GET /page/1 HTTP/1.1", ...FORWARDED, header]));
    for (const scheme of ["http", "https"])
      seen.push((await rawRequest(app, address, [`GET ${POLLING} HTTP/1.1`, ...FORWARDED, `Origin: ${scheme}://chat.example`])).status);
  }
  return seen;
}

describe("headers, peers and options", { concurrency: 2 }, () => {
  test("under start they are those of a stock server in Node.js", async (t) => {
    const [stock, started] = [await node(t, [], OPTIONS), await node(t, START, OPTIONS)];
    assert.deepEqual(await visitNode(started), await visitNode(stock));
    assert.equal((await caller(started, "127.0.0.2")(POLLING, { headers: { cookie: "é".repeat(250_000) } })).status, 431);
    assert.doesNotMatch(started.output, /ignores options|perMessageDeflate/);
  });

  for (const [command, source] of Object.entries(PYTHON)) {
    test(`under start they are those of a stock ${command.split(" ")[0]}`, async (t) => {
      const variables = {
        PATH: [dirname(process.env.WORKER_PYTHON), process.env.PATH].join(delimiter),
        PYTHONPATH: [inPackage("../python/src"), inPackage("../python")].join(delimiter),
        PYTHONDONTWRITEBYTECODE: "1",
      };
      const visit = async (words) => visitPython(await launch(t, words, `python -m ${command}`, { "app.py": source }, variables));
      assert.deepEqual(await visit(START), await visit([]));
    });
  }

  test("the operator's keys win under start", async (t) => {
    const app = await node(t, START, OPTIONS, {
      STARLING_SERVER__TRUSTED_PROXIES: "127.0.0.2/32",
      STARLING_COMPRESSION__ENABLED: "false",
      STARLING_LIMITS__KEEP_ALIVE: "90s",
    });
    const seenFrom = async (address) => (await rawRequest(app, address, ["GET / HTTP/1.1", ...FORWARDED])).seen;
    assert.match(await seenFrom("127.0.0.2"), /203\.0\.113\.5/);
    assert.doesNotMatch(await seenFrom("127.0.0.4"), /203\.0\.113\.5/);
    assert.deepEqual([await upgrade(app), (await caller(app, "127.0.0.2")("/")).headers["keep-alive"]], ["101", "timeout=90"]);
  });

  test("with server.trusted_proxies, the node names a public proxy whose headers it replaces", async (t) => {
    const app = await node(t, START, OPTIONS, { STARLING_SERVER__PROXY_PROTOCOL: "true", STARLING_SERVER__TRUSTED_PROXIES: "127.0.0.1/32" });
    await rawRequest(app, "127.0.0.1", ["PROXY TCP4 198.51.100.5 127.0.0.1 1 2", "GET / HTTP/1.1", ...FORWARDED]);
    await app.until(() => /server\.trusted_proxies.*198\.51\.100\.5/.test(app.output));
  });
});
