// What becomes of a Node.js application, and of its waiting clients, if it cannot be a worker after all.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { starling } from "../../support/cluster.mjs";
import { Application } from "./harness.mjs";
import { assertGuardedStock, GUARDED, startWithFault } from "./faults.mjs";
import { clusterOf, edit, greeting, page, service, site, start } from "./service.mjs";

const AT_LINK = { FAULT: "link/cluster Cluster.start", FAULT_GATE: "gate" };

describe("a failed start", { concurrency: 2 }, () => {
  test("keeps the guards that the application has added meanwhile, and releases a waiting request", async (t) => {
    const source = `${GUARDED} globalThis.meanwhile = addGuards; server.listen(PORT);`;
    const settings = { STARLING_SERVER__UPSTREAM_WAIT: "1h", STARLING_SERVER__HEALTH_PATH: "/ready" };
    const app = await startWithFault(t, source, { ...AT_LINK, ...settings });
    await app.until(() => app.log.includes("at the gate"));
    const ended = [];
    page(app.port).then((result) => ended.push(result));
    const handshake = fetch(`${app.url}/socket.io/?EIO=4&transport=polling`);
    // The node replies to this path itself, so it has accepted the earlier connections.
    await page(app.port, { path: "/ready" });
    app.write("gate", "");
    await assertGuardedStock(app);
    await app.until(() => ended.length > 0);
    const { status, headers } = await handshake;
    assert.deepEqual([status, headers.get("connection")], [503, "close"]);
    assert.equal((await fetch(app.url)).headers.get("connection"), "keep-alive");
  });

  test("ends a process whose guard cannot move to the stock engine", async (t) => {
    const source = `${site("page")} server.listen(PORT);
      globalThis.meanwhile = () => (io.engine.handleUpgrade = (_, socket) => socket.destroy());`;
    const app = await startWithFault(t, source, { ...AT_LINK, FAULT_GATE: "server.js" });
    assert.equal(await app.exited, 1);
    assert.match(app.output, /neither a worker nor a stock server/);
  });

  test("is refused if a flag needs a worker", async (t) => {
    const app = await startWithFault(t, `${site("page")} server.listen(PORT);`, { FAULT: "settings differences" }, ["--recover"]);
    assert.equal(await app.exited, 1);
    assert.match(app.output, /--recover needs a worker.*injected/);
  });
});

test("a server whose properties hide its methods is a worker", async (t) => {
  const app = await service(t, `${site("page")} Object.assign(io, { path: "/shop", serveClient: 1 }); server.listen(PORT);`);
  assert.equal(await greeting(app), "page as a worker");
});

describe("an instance of a cluster", { concurrency: 2 }, () => {
  test("ends if its server has lost the preload, but not for a tool that has", async (t) => {
    const app = await Application.create(t);
    edit(app, `${site("page")} server.listen(PORT);`);
    edit(app, `require("net").createServer().listen(PORT + 5).unref(); setTimeout(log, 500, "migrated");`, "tool.js");
    const script = "export NODE_OPTIONS=--no-warnings; node tool.js; exec node server.js";
    app.spawn([starling(), "start", "--", "sh", "-c", script], { PORT: app.port, ...clusterOf(app) });
    await app.until(() => app.child.exitCode === 1 && /a cluster needs a worker.*replaced NODE_OPTIONS/.test(app.output));
    assert.deepEqual(app.log, ["migrated"]);
  });

  test("serves its pages until a request attaches Socket.IO", async (t) => {
    const app = await Application.create(t);
    edit(app, `
      const server = require("http").createServer(({ url }, response) => {
        if (url === "/attach") greet(require("socket.io")(server), "late");
        response.end("page");
      }).listen(PORT);`);
    await start(app, [], clusterOf(app)).until(() => app.output.includes("it may have none yet"));
    assert.equal(await page(app.port, { path: "/attach" }), "page");
    assert.equal(await greeting(app), "late as a worker");
  });
});
