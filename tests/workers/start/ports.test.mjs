// Under `starling start`, each server of a Node.js application has the address and the errors that it has on its own.

import assert from "node:assert/strict";
import { lookup } from "node:dns/promises";
import { once } from "node:events";
import { Agent, createServer } from "node:http";
import { describe, test } from "node:test";
import { Application, inPackage } from "./harness.mjs";
import { clientAt, edit, greeting, linked, page, restart, service, site, start } from "./service.mjs";

const REFUSED = "ECONNREFUSED";
const ELSEWHERE = { host: "127.0.0.2" };

/** Runs `check` on the first process, for which the port is free, and on one for which the node already holds it. */
async function beforeAndAfterRestart(app, check) {
  await linked(app);
  await check();
  await restart(app);
  await check();
}

describe("the ports of starling start", { concurrency: 3 }, () => {
  test("the node follows the application's host name, interface and ipv6Only", async (t) => {
    const listening = (where) => `${site("page")} server.listen(${where}, () => log(server.address().address, server.address().port));`;
    const [app, { address }] = [await service(t, listening(`PORT, "localhost"`)), await lookup("localhost")];
    const pages = (...hosts) => Promise.all(hosts.map((host) => page(app.port, { host })));
    await linked(app);
    assert.deepEqual(await pages(address, "127.0.0.2"), ["page", REFUSED]);
    edit(app, listening("PORT"));
    await restart(app);
    assert.deepEqual(await pages("::1", "127.0.0.2"), ["page", "page"]);
    edit(app, listening(`{ port: PORT, host: "::", ipv6Only: true }`));
    await restart(app);
    assert.deepEqual(await pages("::1", "127.0.0.2"), ["page", REFUSED]);
    assert.deepEqual(app.log, [address, "::", "::"].map((host) => `${host} ${app.port}`));
  });

  test("a port of another program gives the stock error, and the application moves on to the next", async (t) => {
    const app = await Application.create(t);
    const other = createServer((_, response) => response.end("other")).listen(app.port, "127.0.0.1");
    t.after(() => other.close());
    await once(other, "listening");
    edit(app, `${site("page")}
      server.listen(PORT, "127.0.0.1", () => log("listens", server.address().port)).once("error", (error) => {
        log(error.message, error.port, String(server.address()));
        server.listen(PORT + 1, "127.0.0.1");
      });`);
    await beforeAndAfterRestart(start(app), async () => assert.equal(await greeting(app, app.port + 1), "page as a worker"));
    const lines = [`listen EADDRINUSE: address already in use 127.0.0.1:${app.port} ${app.port} null`, `listens ${app.port + 1}`];
    assert.deepEqual(app.log, [...lines, ...lines]);
  });

  test("a probe finds the port free until the application listens, and opens no interface", async (t) => {
    const app = await service(t, `${site("page")}
      const probe = (kind) => new Promise((resolve) => {
        const it = require(kind).createServer().listen(PORT, () => it.close(() => resolve("free")));
        it.on("error", ({ code }) => resolve(code));
      });
      (async () => {
        const before = [await probe("net"), await probe("http")];
        server.listen(PORT, "127.0.0.1", async () => log(...before, await probe("net")));
      })();`);
    await beforeAndAfterRestart(app, async () => assert.deepEqual([await page(app.port), await page(app.port, ELSEWHERE)], ["page", REFUSED]));
    assert.deepEqual(app.log, Array(2).fill("free free EADDRINUSE"));
  });

  test("pages and two Socket.IO servers keep a port each, also when a new version swaps the ports", async (t) => {
    const source = (pages, sockets) => `
      require("http").createServer((_, response) => response.end("pages")).listen(PORT + ${pages});
      { ${site("first")} server.listen(PORT + ${sockets}); }
      { ${site("second")} server.listen(PORT + 2); }`;
    const app = await service(t, source(0, 1));
    const check = async (pages, sockets) => {
      assert.deepEqual([await greeting(app, sockets), await greeting(app, app.port + 2)], ["first as a worker", "second as stock"]);
      assert.equal(await page(pages, { path: "/socket.io/?EIO=4&transport=polling", headers: { host: `localhost:${sockets}` } }), "pages");
      assert.equal(await page(sockets), "first");
    };
    await linked(app);
    await check(app.port, app.port + 1);
    edit(app, source(1, 0));
    await restart(app);
    await check(app.port + 1, app.port);
  });

  test("a server gets pages, one of which creates its Socket.IO server", async (t) => {
    const app = await service(t, `
      const server = require("http").createServer({ keepAliveTimeout: 0 }, ({ url }, response) => {
        if (url === "/") server.io ??= greet(require("socket.io")(server), "late");
        response.end("page");
      }).listen(PORT);
      log(server.address().port);`);
    const agent = new Agent({ keepAlive: true });
    const remote = new Agent({ keepAlive: true, localAddress: "127.0.0.2" });
    await app.until(async () => (await page(app.port, { agent: remote, path: "/other" })) === "page");
    await page(app.port, { agent });
    await linked(app);
    // The connections from before the node took the port are still open.
    assert.equal(await greeting(app, app.port, { agent, reconnection: false }), "late as a worker");
    assert.equal(await greeting(app, app.port, { agent: remote, reconnection: false }), "late as a worker");
    await restart(app);
    assert.equal(await page(app.port), "page");
    assert.equal(await greeting(app), "late as a worker");
    assert.deepEqual(app.log, Array(2).fill(String(app.port)));
  });

  test("the port stays closed while the code after listen is still to attach Socket.IO", async (t) => {
    const app = await service(t, `
      const fs = require("fs"), server = require("http").createServer().listen(PORT);
      log(server.listening, server.address().port);
      while (!fs.existsSync("proceed")) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);
      greet(require("socket.io")(server), "page");`);
    await app.until(() => app.log.length > 0);
    assert.deepEqual([...app.log, await page(app.port, { signal: AbortSignal.timeout(10_000) })], [`true ${app.port}`, REFUSED]);
    app.write("proceed", "");
    assert.equal(await greeting(app), "page as a worker");
  });

  test("the node takes the port that the system has chosen for port 0", async (t) => {
    const app = await service(t, `${site("page")} server.listen(0, "127.0.0.1", () => log(server.address().port));`);
    await beforeAndAfterRestart(app, async () => assert.equal(await greeting(app, Number(app.log.at(-1))), "page as a worker"));
  });

  test("a closed server admits no client, can listen again elsewhere, and does not keep its process alive", async (t) => {
    const app = await service(t, `${site("page")}
      server.listen(PORT);
      const control = require("http").createServer(({ url }, response) => {
        const done = () => response.end("done");
        if (url === "/open") return server.listen(PORT + 1, done);
        if (url === "/end") control.close();
        server.close(done);
      }).listen(PORT + 2);
      process.on("exit", (code) => log("exit", code));`);
    await linked(app);
    assert.equal(await page(app.port + 2, { path: "/close" }), "done");
    assert.doesNotMatch(await page(app.port, { path: "/socket.io/?EIO=4&transport=polling", signal: AbortSignal.timeout(500) }), /sid/);
    assert.equal(await page(app.port + 2, { path: "/open" }), "done");
    assert.deepEqual([await greeting(app, app.port + 1), await page(app.port + 1), await page(app.port)], ["page as a worker", "page", REFUSED]);
    await page(app.port + 2, { path: "/end" });
    await app.until(() => app.log.includes("exit 0"));
  });

  test("a closed server keeps its clients, and receives their last events when it stops", async (t) => {
    const app = await service(t, `${site("page")}
      const alive = setInterval(() => {}, 1000);
      process.on("SIGTERM", () => clearInterval(alive));
      io.on("connection", (socket) => socket.on("close", () => server.close(() => log("closed"))).on("echo", (ack) => ack()).on("last", () => log("last")));
      server.listen(PORT);`);
    await linked(app);
    const client = clientAt(app, app.port);
    await app.until(() => client.connected && client.io.engine.transport.name === "websocket");
    client.emit("close");
    await app.until(async () => (await app.command(["status", "--json"])).output.includes('"job"'));
    await client.timeout(30_000).emitWithAck("echo");
    assert.deepEqual(client.seen.disconnect, []);
    // The client sends its last event after the node's close frame has arrived, and before it replies to that frame.
    const { ws } = client.io.engine.transport;
    ws._receiver.prependListener("conclude", () => ws.send('42["last"]'));
    await app.stop();
    assert.deepEqual(app.log, ["closed", "last"]);
  });

  test("a new server in the same process takes over from a closed one", async (t) => {
    const app = await service(t, `
      function create(number) {
        const server = require("http").createServer((_, response) => response.end("page " + number));
        const io = greet(require("socket.io")(server), number + " in " + process.pid);
        io.on("connection", (socket) => socket.on("renew", () => {
          const next = create(number + 1);
          (number === 1 ? server : io).close(() => next.listen(PORT));
        }));
        return server;
      }
      create(1).listen(PORT, () => log(process.pid));`);
    await linked(app);
    const client = clientAt(app, app.port);
    for (const number of [1, 2, 3]) {
      await app.until(() => client.seen.hello.length === number);
      assert.deepEqual([client.seen.hello.at(-1), await page(app.port)], [`${number} in ${app.log[0]} as a worker`, `page ${number}`]);
      if (number < 3) client.emit("renew");
    }
    await app.stop();
    assert.doesNotMatch(app.output, /StarlingWarning/);
  });

  test("several processes share a port on which each listens before it has Socket.IO", async (t) => {
    const app = await service(t, `
      const server = require("http").createServer().listen(PORT, () => greet(require("socket.io")(server), "page"));`, ["--workers", "2"]);
    await linked(app, 2);
    assert.equal(await greeting(app), "page as a worker");
  });

  test("the children of a cluster share its port", async (t) => {
    const app = await service(t, `
      const cluster = require("cluster");
      if (cluster.isPrimary) for (const child of [cluster.fork(), cluster.fork()]) child.on("listening", ({ port }) => log(port));
      else greet(require("socket.io")(require("http").createServer().listen(PORT, "127.0.0.1")), cluster.worker.id);`, ["--adapter", "keep"]);
    await beforeAndAfterRestart(app, () => bothChildrenServe(app));
    assert.deepEqual(app.log, Array(4).fill(String(app.port)));
  });

  test("the node takes the address of a sticky cluster's primary", async (t) => {
    const app = await service(t, `
      const [cluster, sticky] = [require("cluster"), require(${JSON.stringify(inPackage("node_modules/@socket.io/sticky"))})];
      const server = require("http").createServer();
      if (cluster.isPrimary) {
        sticky.setupMaster(server);
        server.listen(PORT, "127.0.0.1", () => [cluster.fork(), cluster.fork()]);
      } else {
        sticky.setupWorker(greet(require("socket.io")(server), cluster.worker.id));
      }`, ["--adapter", "keep"]);
    await beforeAndAfterRestart(app, () => bothChildrenServe(app));
  });

  test("forked children keep a port each, whichever listens first", async (t) => {
    const app = await Application.create(t);
    const parent = (first, second) => edit(app, `
      const fork = (offset) => require("child_process").fork("child.js", [offset]);
      fork(${first}).on("message", () => fork(${second}).on("message", () => log("both")));`);
    edit(app, `
      const server = require("http").createServer(), offset = Number(process.argv[2]);
      greet(require("socket.io")(server), offset);
      server.listen(PORT + offset, () => process.send("listens"));`, "child.js");
    const greetings = async (starts) => {
      await app.until(() => app.log.length === starts);
      return [await greeting(app, app.port), await greeting(app, app.port + 1)];
    };
    parent(0, 1);
    await start(app).serving();
    assert.deepEqual(await greetings(1), ["0 as a worker", "1 as stock"]);
    parent(1, 0);
    await restart(app);
    assert.deepEqual(await greetings(2), ["0 as stock", "1 as a worker"]);
  });
});

async function bothChildrenServe(app) {
  const clients = [];
  const greetings = () => [...new Set(clients.map(({ seen }) => seen.hello[0]))].sort();
  await app.until(async () => {
    clients.push(clientAt(app, app.port));
    await app.until(() => clients.at(-1).seen.hello.length > 0);
    return greetings().length === 2;
  });
  assert.deepEqual([...greetings(), await page(app.port, ELSEWHERE)], ["1 as a worker", "2 as a worker", REFUSED]);
  for (const client of clients) client.disconnect();
}
