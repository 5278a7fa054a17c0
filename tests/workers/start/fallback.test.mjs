// Under `starling start`, a Node.js application that cannot be a worker serves as a stock server, with a reason.

import assert from "node:assert/strict";
import { cpSync, readFileSync, unlinkSync } from "node:fs";
import { join } from "node:path";
import { describe, test } from "node:test";
import { issue } from "../../support/certificates.mjs";
import { starling } from "../../support/cluster.mjs";
import { Application, inPackage } from "./harness.mjs";
import { edit, greeting, page, restart, service, site, start } from "./service.mjs";

const { cert, key } = issue("127.0.0.1");
const HTTPS = `require("https").createServer(${JSON.stringify({ cert, key })})`;
const WORKER = `${site("page")} server.listen(PORT);`;
const load = (name) => `require(${JSON.stringify(inPackage(`node_modules/${name}`))})`;

/** Sends each packet as JSON. */
function jsonParser() {
  class Decoder {
    on(_event, listener) {
      this.add = (text) => listener(JSON.parse(text));
    }
    off() {}
    removeListener() {}
    destroy() {}
  }
  return { Decoder, Encoder: class { encode = (packet) => [JSON.stringify(packet)]; } };
}

const sticky = ({ primary = "", options }) => `
  const [cluster, sticky] = [require("cluster"), ${load("@socket.io/sticky")}];
  if (cluster.isPrimary) {
    const front = require("http").createServer();
    sticky.setupMaster(front);
    cluster.setupPrimary({ serialization: "advanced" });
    ${primary}
    front.listen(PORT, () => cluster.fork());
  } else {
    ${site("page", options)} sticky.setupWorker(io);
  }`;

const OWN_ENGINE = `
  const engine = new (${load("engine.io")}.Server)();
  greet(require("socket.io")().bind(engine), "page");
  require("http").createServer((...parts) => engine.handleRequest(...parts)).listen(PORT);`;

const KINDS = {
  HTTPS: { reason: "it serves HTTPS", scheme: "https", source: `greet(require("socket.io")(${HTTPS}.listen(PORT)), "page");` },
  "HTTP and HTTPS": {
    reason: "its Socket.IO server is attached to several",
    source: `${site("page")} server.listen(PORT, () => io.attach(${HTTPS}.listen(PORT + 1)));`,
  },
  "its own engine": { reason: "it binds its own engine", source: OWN_ENGINE },
  maxConnections: { reason: "its server.maxConnections", source: `${WORKER} server.maxConnections = 100;` },
  "a custom parser in a sticky cluster": {
    reason: "it has a custom parser",
    options: { parser: jsonParser() },
    source: sticky({ options: `{ parser: (${jsonParser})() }` }),
  },
  "a check in the primary of a cluster": {
    reason: "the primary of its cluster has its own connection listener",
    source: sticky({ primary: `front.on("connection", (socket) => socket.remoteAddress.endsWith(".3") && socket.destroy());` }),
  },
  "a primary that hands connections to a server on port 0": {
    reason: "its server listens, but may also get connections from its parent",
    source: `
      const cluster = require("cluster");
      if (cluster.isPrimary) {
        const child = cluster.fork();
        require("net").createServer({ pauseOnConnect: true }, (socket) => child.send("visitor", socket)).listen(PORT);
      } else {
        ${site("page")} server.listen(0, "localhost");
        process.on("message", (_, socket) => server.emit("connection", socket) && socket.resume());
      }`,
  },
};

const reported = (app, reason) => app.until(() => app.output.includes(`because ${reason}`));

/** Starts an application with a copy of socket.io that states this version. @param {string} version */
async function withSocketIo(t, version) {
  const app = await Application.create(t);
  const [folder, manifest] = ["node_modules/socket.io", "node_modules/socket.io/package.json"];
  unlinkSync(join(app.folder, folder));
  cpSync(inPackage(folder), join(app.folder, folder), { recursive: true, dereference: true });
  app.write(manifest, JSON.stringify({ ...JSON.parse(readFileSync(inPackage(manifest))), version }));
  edit(app, WORKER);
  return start(app, [], { NODE_PATH: inPackage("node_modules") });
}

describe("the stock servers of starling start", { concurrency: 3 }, () => {
  for (const [name, { reason, source, scheme = "http", options }] of Object.entries(KINDS)) {
    test(`a version with ${name} gets the port back from the node`, async (t) => {
      const app = await service(t, WORKER);
      await app.serving();
      edit(app, source);
      await restart(app);
      await reported(app, reason);
      assert.equal(await greeting(app, `${scheme}://127.0.0.1:${app.port}`, { ca: cert, ...options }), "page as stock");
    });
  }

  test("a Unix socket stays, and a later version can be a worker", async (t) => {
    const app = await service(t, `${site("page")} server.listen("chat.sock");`);
    await reported(app, "it listens on a Unix socket");
    assert.match(await page(undefined, { socketPath: join(app.folder, "chat.sock"), path: "/socket.io/?EIO=4&transport=polling" }), /"sid"/);
    edit(app, WORKER);
    await restart(app);
    assert.equal(await greeting(app), "page as a worker");
  });

  test("a socket.io that states an old version stays a stock server", async (t) => {
    const app = await withSocketIo(t, "4.5.4");
    await reported(app, "it has socket.io 4.5.4, and a worker needs 4.6 or later: run `npm update socket.io`");
    assert.equal(await greeting(app), "page as stock");
  });

  test("a newer minor version of socket.io is a worker, unless it lacks a private member", async (t) => {
    const app = await withSocketIo(t, "4.99.0");
    await app.serving();
    assert.equal(await greeting(app), "page as a worker");
    const file = "node_modules/socket.io/dist/socket.js";
    app.write(file, readFileSync(inPackage(file), "utf8").replaceAll("this.acks", "this.callbacks"));
    await restart(app);
    await reported(app, "its socket.io 4.99.0 lacks Socket.acks,");
    assert.equal(await greeting(app), "page as stock");
  });

  test("a Node.js that lacks a private member gets the port back from the node", async (t) => {
    const app = await Application.create(t);
    edit(app, WORKER);
    app.write("node.cjs", "");
    const script = 'NODE_OPTIONS="--require ./node.cjs $NODE_OPTIONS" exec node server.js';
    await app.spawn([starling(), "start", "--", "sh", "-c", script], { PORT: app.port }).serving();
    assert.equal(await greeting(app), "page as a worker");
    app.write("node.cjs", 'delete require("http")._connectionListener;');
    await restart(app);
    await reported(app, `its Node.js ${process.versions.node} lacks http._connectionListener,`);
    assert.equal(await greeting(app), "page as stock");
  });

  test("the node forwards to a stock server whose port is also its server.listen", async (t) => {
    const app = await Application.create(t);
    edit(app, OWN_ENGINE);
    await reported(start(app, [], { STARLING_SERVER__LISTEN: `[::]:${app.port}` }), "it binds its own engine");
    assert.equal(await greeting(app), "page as stock");
  });

  test("--recover is refused with the reason", async (t) => {
    const app = await service(t, OWN_ENGINE, ["--recover"]);
    assert.notEqual(await app.exited, 0);
    assert.match(app.output, /binds its own engine/);
  });
});
