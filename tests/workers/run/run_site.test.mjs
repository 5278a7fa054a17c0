// Which process and which server get the visitors of `starling run`, and what they learn about them.

import assert from "node:assert/strict";
import { get } from "node:http";
import { describe, test } from "node:test";
import { Application, inPackage } from "./harness.mjs";

async function create(t) {
  const application = await Application.create();
  t.after(() => application.kill());
  return application;
}

/** Resolves to the status and the body. The visitor is at `localAddress`. */
const visit = (port, path = "/", options = {}) =>
  new Promise((resolve) => {
    get({ host: "127.0.0.1", port, path, agent: false, ...options }, async (response) => {
      resolve(`${response.statusCode} ${(await response.toArray()).join("")}`);
    }).on("error", ({ code }) => resolve(code));
  });

/** Resolves to the greeting that a client gets at this port. */
async function greeting(app, port, options) {
  const { url } = app;
  const client = Object.assign(app, { url: `http://127.0.0.1:${port}` }).client(options);
  app.url = url;
  await app.until(() => client.seen.hello.length > 0);
  return client.seen.hello[0];
}

/** The source of `server` and `io`, which both reply with `name`. */
const site = (name, options = "{}") => `
  const server = require("http").createServer((_, response) => response.end("${name}"));
  const io = require("socket.io")(server, ${options});
  io.on("connection", (socket) => socket.emit("hello", "${name}"));`;

describe("the site of starling run", { concurrency: 3 }, () => {
  test("the application's own port and its private one serve clients, also after a reload", async (t) => {
    const app = await create(t);
    const own = app.port + 5;
    const edit = (name) => app.write("server.js", `${site(name)}
      const probe = require("net").createServer().listen(${own}, () => probe.close(() => {
        server.listen(${own}, "127.0.0.1", async () => {
          console.log("private", require("net").Server.prototype.address.call(server).port);
          console.log("fetched", await (await fetch("http://127.0.0.1:" + server.address().port)).text());
        });
      }));`);
    edit("one");
    await app.start(["node", "server.js"]).serving();
    await app.until(() => app.output.includes("fetched one"));
    for (const port of [own, app.output.match(/private (\d+)/)[1]])
      for (const transport of ["polling", "websocket"])
        assert.equal(await greeting(app, port, { transports: [transport] }), "one");
    assert.equal(await visit(own, "/", { host: "127.0.0.2" }), "ECONNREFUSED");
    edit("two");
    assert.equal((await app.reload()).code, 0, app.output);
    assert.deepEqual([await visit(own), await greeting(app, own)], ["200 two", "two"]);
  });

  test("a connection listener sees each visitor's address, which no visitor can choose", async (t) => {
    const app = await create(t);
    app.write("server.js", `
      const server = require("http").createServer(({ socket, headers }, response) =>
        response.end([socket.remoteAddress, headers["starling-peer"], headers.script_name].join()));
      server.on("connection", (socket) => socket.remoteAddress === "127.0.0.3" && socket.destroy());
      require("socket.io")(server.listen(process.env.PORT, "127.0.0.1")).on("connection", () => {});
      console.log("private", process.env.PORT);`);
    await app.start(["node", "server.js"]).serving();
    const headers = { "starling-peer": `${"0".repeat(32)} 127.0.0.1 https`, script_name: "/admin" };
    const [allowed, barred] = ["127.0.0.2", "127.0.0.3"].map((localAddress) => ({ localAddress, headers }));
    assert.equal(await visit(app.port, "/", allowed), "200 127.0.0.2,,");
    assert.match(await visit(app.port, "/", barred), /^502 /);
    assert.match(await visit(app.output.match(/private (\d+)/)[1], "/", allowed), /^200 127.0.0.2,,/);
    assert.match(await visit(app.port, "/socket.io/?EIO=4&transport=polling", allowed), /^200 0/);
    assert.match(await visit(app.port, "/socket.io/?EIO=4&transport=polling", barred), /^403 /);
  });

  test("a child that listens before its parent keeps its port, and gets no visitors", async (t) => {
    const app = await create(t);
    app.write("child.js", `${site("child")} server.listen(${app.port + 6}, "127.0.0.1", () => process.send("listens"));`);
    app.write("server.js", `${site("parent")}
      require("child_process").fork("child.js").on("message", () => server.listen(${app.port + 5}));`);
    await app.start(["node", "server.js"]).serving();
    assert.deepEqual([await greeting(app, app.port), await greeting(app, app.port + 6)], ["parent", "child"]);
  });

  test("the child of a start script is the application", async (t) => {
    const app = await create(t);
    app.write("server.js", `${site("child")} server.listen(${app.port + 5});`);
    app.write("start.js", `require("child_process").fork("server.js");`);
    await app.start(["node", "start.js"]).serving();
    assert.equal(await greeting(app, app.port), "child");
  });

  test("the children of a sticky cluster share the clients of the primary's port, also after a reload", async (t) => {
    const app = await create(t);
    const edit = (name) => app.write("server.js", `
      const [cluster, sticky] = [require("cluster"), require(${JSON.stringify(inPackage("node_modules/@socket.io/sticky"))})];
      if (cluster.isPrimary) {
        const front = require("http").createServer();
        sticky.setupMaster(front);
        front.listen(${app.port + 5}, () => [cluster.fork(), cluster.fork()]);
      } else {
        ${site(name)}
        io.on("connection", () => io.emit("said", cluster.worker.id));
        sticky.setupWorker(io);
      }`);
    edit("one");
    await app.start(["node", "server.js"]).serving();
    // The loop below adds a client in each turn, so it must not start while a child or the observer is missing.
    const workers = async () => (await (await fetch(`${app.admin[1]}/api/workers`)).json()).nodes[0].workers;
    await app.until(async () => (await workers()).filter(({ state }) => state === "active").length === 2);
    const first = app.client({ transports: ["polling"] });
    await app.until(() => first.connected);
    await app.until(async () => (await greeting(app, app.port + 5)) === "one" && new Set(first.seen.said).size === 2);
    edit("two");
    const { code, output } = await app.reload();
    assert.equal(code, 0, output);
    assert.deepEqual([await visit(app.port + 5), await greeting(app, app.port)], ["200 two", "two"]);
  });

  test("a server on a fixed port gets pages, one of which creates its Socket.IO server", async (t) => {
    const app = await create(t);
    app.write("server.js", `
      const server = require("http").createServer((_, response) => {
        server.io ??= require("socket.io")(server, { path: "/api" }).on("connection", (it) => it.emit("hello", "late"));
        response.end("page");
      }).listen(${app.port + 5});`);
    await app.start(["node", "server.js"]).until(async () => (await visit(app.port)) === "200 page");
    await app.serving();
    assert.equal(await greeting(app, app.port, { path: "/api" }), "late");
  });

  test("a server on loopback gets no visitors while a configured node waits for a slow application", async (t) => {
    const app = await create(t);
    app.write("node.toml", 'store.kind = "memory"');
    app.write("server.js", `${site("public")}
      require("http").createServer((_, response) => response.end("private")).listen(${app.port + 6}, "127.0.0.1", () => {
        console.log("migrating");
        setTimeout(() => server.listen(${app.port + 5}), 6000);
      });`);
    app.start(["--config", "node.toml", "node", "server.js"], { STARLING_SERVER__UPSTREAM_WAIT: "60s" });
    await app.until(() => app.output.includes("migrating"));
    assert.equal(await visit(app.port), "200 public");
  });

  test("pages and Socket.IO may have a server each, and a second path stays a stock server", async (t) => {
    const app = await create(t);
    const own = app.port + 5;
    app.write("server.js", `${site("sockets")}
      require("socket.io")(server, { path: "/side" }).on("connection", (socket) => socket.emit("hello", "side"));
      server.listen(${own});
      require("http").createServer((_, response) => response.end("pages")).listen(process.env.PORT);`);
    await app.start(["node", "server.js"]).serving();
    assert.deepEqual([await visit(app.port), await visit(own)], ["200 pages", "200 sockets"]);
    for (const transports of [["polling"], ["websocket"]]) {
      assert.equal(await greeting(app, own, { transports }), "sockets");
      assert.equal(await greeting(app, own, { transports, path: "/side" }), "side");
    }
    assert.match(app.output, /second Socket.IO server stays a stock server/);
  });

  test("the operator's allowed_origins outranks the application's cors", async (t) => {
    const app = await create(t);
    app.write("server.js", `${site("page", "{ cors: { origin: true } }")} server.listen(process.env.PORT);`);
    await app.start(["node", "server.js"], { STARLING_SERVER__ALLOWED_ORIGINS: "https://friend.test" }).serving();
    const from = (origin) => visit(app.port, "/socket.io/?EIO=4&transport=polling", { headers: { origin } });
    assert.match(await from("https://friend.test"), /^200 /);
    assert.match(await from("https://other.test"), /^403 /);
  });
});
