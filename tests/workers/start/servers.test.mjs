// Tests which of an application's processes and servers becomes the worker, and that no client can forge its address.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { POLLING } from "./callers.mjs";
import { Application, inPackage } from "./harness.mjs";
import { edit, greeting, page, service, site, start } from "./service.mjs";

describe("the servers of starling start", { concurrency: 3 }, () => {
  test("no visitor can choose its address, at the application's port or at the private one", async (t) => {
    const app = await service(t, `
      const server = require("http").createServer(({ socket, headers }, response) =>
        response.end([socket.remoteAddress, headers["starling-peer"]].join()));
      require("socket.io")(server).on("connection", () => {});
      server.listen(PORT, "127.0.0.1", () => log(require("net").Server.prototype.address.call(server).port));`);
    await app.serving();
    const forged = { localAddress: "127.0.0.2", headers: { "starling-peer": `${"0".repeat(32)} 127.0.0.1 https` } };
    assert.notEqual(Number(app.log[0]), app.port);
    for (const port of [app.port, Number(app.log[0])]) assert.equal(await page(port, forged), "127.0.0.2,");
  });

  test("a child that listens before its parent keeps its port, and stays a stock server", async (t) => {
    const app = await Application.create(t);
    edit(app, `${site("child")} server.listen(PORT + 6, "127.0.0.1", () => process.send("listens"));`, "child.js");
    edit(app, `${site("parent")} require("child_process").fork("child.js").on("message", () => server.listen(PORT, "127.0.0.1"));`);
    await start(app).serving();
    assert.deepEqual([await greeting(app), await greeting(app, app.port + 6)], ["parent as a worker", "child as stock"]);
  });

  test("the children of a sticky cluster share their rooms, and are reloaded", async (t) => {
    const app = await Application.create(t);
    const release = (name) => edit(app, `
      const [cluster, sticky] = [require("cluster"), require(${JSON.stringify(inPackage("node_modules/@socket.io/sticky"))})];
      if (cluster.isPrimary) {
        const front = require("http").createServer();
        sticky.setupMaster(front);
        front.listen(PORT, "127.0.0.1", () => [cluster.fork(), cluster.fork()]);
      } else {
        ${site(name)}
        io.on("connection", () => io.emit("said", cluster.worker.id));
        sticky.setupWorker(io);
      }`);
    release("one");
    await app.start(["--adapter", "replace", "node", "server.js"]).serving();
    // Wait until both child processes are workers and the client `first` is connected. The last wait below connects a
    // new client at each attempt, and cannot succeed before then.
    const workers = async () => (await (await fetch(`${app.admin[1]}/api/workers`)).json()).nodes[0].workers;
    await app.until(async () => (await workers()).filter(({ state }) => state === "active").length === 2);
    const first = app.client({ transports: ["polling"] });
    await app.until(() => first.connected);
    await app.until(async () => {
      const { seen } = app.client();
      await app.until(() => seen.hello.length > 0);
      return new Set(first.seen.said).size === 2;
    });
    release("two");
    await app.deploy("reload");
    assert.deepEqual([await page(app.port), await greeting(app)], ["two", "two as a worker"]);
  });

  test("a Socket.IO server at a second path stays a stock server", async (t) => {
    const app = await service(t, `${site("main")}
      greet(require("socket.io")(server, { path: "/side" }), "side");
      server.listen(PORT, "127.0.0.1");`);
    await app.serving();
    for (const transports of [["polling"], ["websocket"]]) {
      assert.equal(await greeting(app, app.port, { transports }), "main as a worker");
      assert.equal(await greeting(app, app.port, { transports, path: "/side" }), "side as stock");
    }
    assert.match(app.output, /second Socket.IO server stays a stock server/);
  });

  test("the operator's allowed_origins outranks the application's cors", async (t) => {
    const source = `${site("page", "{ cors: { origin: true } }")} server.listen(PORT, "127.0.0.1");`;
    const app = await service(t, source, [], { STARLING_SERVER__ALLOWED_ORIGINS: "https://friend.test" });
    await app.serving();
    assert.match(await app.page(POLLING, { headers: { origin: "https://friend.test" } }), /^200 /);
    assert.match(await app.page(POLLING, { headers: { origin: "https://other.test" } }), /^403 /);
  });

  test("with server.upstream the application keeps its port, and its worker gets the node's clients", async (t) => {
    const app = await Application.create(t);
    edit(app, `${site("page")} server.listen(PORT + 5, "127.0.0.1");`);
    const variables = { STARLING_SERVER__LISTEN: `127.0.0.1:${app.port}`, STARLING_SERVER__UPSTREAM: `http://127.0.0.1:${app.port + 5}` };
    await start(app, [], variables).serving();
    assert.deepEqual([await page(app.port), await page(app.port + 5), await greeting(app)], ["page", "page", "page as a worker"]);
  });
});
