// Three nodes run an unedited application. For each trouble of a client, `starling trace` on another node names the cause.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer as createHttpServer, request } from "node:http";
import { connect, createServer } from "node:net";
import { after, before, test } from "node:test";
import { io } from "socket.io-client";
import { listen } from "../../support/ports.mjs";
import { saved } from "../../support/scratch.mjs";
import { pause, until } from "../../support/wait.mjs";
import { Application } from "../start/harness.mjs";

const GUIDE = readFileSync(new URL("../../../docs/how-to/troubleshooting.md", import.meta.url), "utf8");
const SERVER = `
const fs = require("fs"), http = require("http").createServer((_, response) => response.end("page"));
const io = require("socket.io")(http, { pingInterval: 8000, pingTimeout: 6000, cors: { origin: ["https://app.example"] } });
io.engine.on("connection_error", ({ code, req }) => console.log("> error", code, req.url));
io.use((socket, next) => next(socket.handshake.auth.token === "wrong" ? new Error("not authorized") : undefined));
io.on("connection", (socket) => {
  socket.on("disconnect", (reason) => console.log(">", socket.id, reason));
  socket.on("kick", () => socket.disconnect(true)).on("crash", () => process.exit(1));
  socket.on("block", (file) => { while (!fs.existsSync(file)) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 50); });
  socket.emit("hello", process.cwd());
});
http.listen(process.env.PORT);`;
const sites = [];

before(async () => {
  for (let index = 0; index < 3; index++) sites.push(await Application.create());
  const [key, mesh] = [saved(randomBytes(32).toString("hex")), ({ port }) => `127.0.0.1:${port + 2}`];
  for (const [index, site] of sites.entries()) {
    const config = saved(`
      cluster = { node = "gw-${index}", key_file = "${key}", mesh_listen = "${mesh(site)}", seeds = ${JSON.stringify(sites.map(mesh))} }
      socketio = { ping_interval = "8s", ping_timeout = "6s" }
      store.dir = "${site.folder}/data"`);
    site.write("server.js", SERVER);
    site.start(["--config", config, "--recover", "--", "node", "server.js"]);
  }
  await Promise.all(sites.map((site) => site.serving()));
});
after(() => Promise.all(sites.map((site) => site.kill())));

function client(t, options, url = sites[0].url) {
  const socket = io(url, { forceNew: true, reconnection: false, transports: ["websocket"], ...options });
  t.after(() => socket.disconnect());
  return socket;
}

/** Resolves to a connected client, its socket id, and the site of its worker. */
async function connected(...args) {
  const socket = client(...args);
  const [folder] = await once(socket, "hello", { signal: AbortSignal.timeout(60_000) });
  return [socket, socket.id, sites.find((site) => site.folder === folder)];
}

/** Waits until the trace of a socket, or else of the address, has these words. The guide must show them too. */
async function names(words, id) {
  assert.ok(GUIDE.includes(words), `the guide lacks: ${words}`);
  const command = ["trace", ...sites[2].admin, "--since", "10m", ...(id ? ["--socket", id] : ["--address", "127.0.0.1"])];
  let output;
  const holds = async () => ({ output } = await sites[2].command(command)).output.includes(words) || pause(250);
  await until(holds, 60_000, () => `${words} in\n${output}`);
}

const logged = (line) => sites[0].until(() => sites.some((site) => site.log.some((it) => it.startsWith(line))));

const TROUBLES = {
  async "a wrong path"(t) {
    client(t, { path: "/ws", transports: ["polling"] });
    await names('the client\'s `path` is "/ws/"');
  },
  async "an old client"() {
    await sites[0].page("/socket.io/?EIO=3&transport=polling");
    await names("a Socket.IO 1 or 2 client needs `allowEIO3`");
    await logged("error 5 /socket.io/?EIO=3");
  },
  async "an origin that CORS does not allow"() {
    await sites[0].page("/socket.io/?EIO=4&transport=polling", { headers: { origin: "https://new.example" } });
    await names('`cors` does not allow "https://new.example"');
  },
  async "a refusal by middleware"(t) {
    client(t, { auth: { token: "wrong" } });
    await names('by the application: connect_error "not authorized"');
  },
  async "a proxy that does not forward WebSockets"(t) {
    const proxy = createHttpServer((incoming, response) => {
      const forward = (reply) => reply.pipe(response.writeHead(reply.statusCode));
      incoming.pipe(request(sites[1].url + incoming.url, { method: incoming.method }, forward).on("error", () => {}));
    });
    t.after(() => proxy.close().closeAllConnections());
    const [socket, id] = await connected(t, { transports: ["polling", "websocket"] }, await listen(proxy));
    await names("a proxy probably does not forward WebSockets", id);
    await logged("error 3 ");
    assert.ok(sites.every(({ output }) => !output.includes(socket.io.engine.id)));
  },
  async "a proxy's idle timeout"(t) {
    const ends = [];
    const proxy = createServer((near) => {
      const far = connect(sites[0].port, "127.0.0.1");
      for (const end of [near, far]) ends.push(end.on("error", () => {}));
      near.pipe(far).pipe(near);
    });
    t.after(() => proxy.close());
    const [, id] = await connected(t, {}, await listen(proxy));
    ends[0].setTimeout(3000, () => ends.forEach((end) => end.destroy()));
    await names("a proxy's idle timeout is below `pingInterval`", id);
    await logged(`${id} transport close`);
  },
  async "a client that sleeps"(t) {
    const [socket, id] = await connected(t);
    socket.io.engine.transport.ws._socket.cork();
    socket.io.engine.transport.doClose = () => {};
    t.after(() => socket.io.engine.transport.ws.terminate());
    await names("no pong for", id);
  },
  async "a large message"(t) {
    for (const transport of ["websocket", "polling"]) {
      const [socket, id] = await connected(t, { transports: [transport] });
      socket.emit("photo", "x".repeat(1_200_000));
      await names("a message of 1.2 MB, above `maxHttpBufferSize`", id);
    }
  },
  async "a disconnect by the application"(t) {
    const [socket, id] = await connected(t);
    socket.emit("kick");
    await names("its code or the HTTP API disconnected the socket", id);
  },
  async "a cookie that changes"(t) {
    const [socket, id] = await connected(t, { extraHeaders: { cookie: "session=1; csrf=a; theme=dark" } });
    socket.io.engine.close();
    await logged(id);
    const auth = { pid: socket._pid, offset: socket._lastOffset };
    client(t, { auth, extraHeaders: { cookie: "session=1; csrf=b; theme=dark" } }, sites[1].url);
    await names("the cookie `csrf` changed", id);
  },
};

test("the troubles of single clients", { concurrency: true }, async (t) => {
  await Promise.all(Object.entries(TROUBLES).map(([name, cause]) => t.test(name, cause)));
});

test("a blocked event loop", async (t) => {
  const [socket, id, site] = await connected(t);
  socket.emit("block", "unblock");
  await names("its event loop is blocked", id).finally(() => site.write("unblock", ""));
  await names("replies again", id);
});

test("a deploy", async (t) => {
  const [, id, site] = await connected(t);
  const since = new Date().toISOString();
  await site.deploy("restart");
  await names("by the application: a deploy", id);
  assert.doesNotMatch((await site.command(["trace", ...site.admin, "--since", since])).output, /has crashed/);
});

test("a crash", async (t) => {
  const [socket, id] = await connected(t);
  socket.emit("crash");
  await names("has crashed, hangs or is unreachable", id);
});

test("the answer names a node that is missing", async () => {
  await sites[1].kill();
  const { code, output } = await sites[0].command(["trace", ...sites[0].admin]);
  assert.match(output, /-- the record reaches back to 2.*\n-- missing nodes: gw-1\n$/);
  assert.notEqual(code, 0);
});
