// `start --port` names the application's port. A health probe succeeds there only once the application is a worker.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { starling } from "../../support/cluster.mjs";
import { Application } from "./harness.mjs";
import { clusterOf, edit, greeting, linked, page, restart, site, start } from "./service.mjs";

const HEALTH = { STARLING_SERVER__HEALTH_PATH: "/ready" };
const ends = (app, reason) => app.until(() => app.child.exitCode === 1 && reason.test(app.output));

describe("--port", { concurrency: 2 }, () => {
  test("refuses connections until the application serves, on the interface that it has chosen", async (t) => {
    const app = await Application.create(t);
    edit(app, `
      let isFree = false;
      const probe = require("net").createServer().listen(PORT, () => probe.close(() => log("free", (isFree = true))));
      const timer = setInterval(() => {
        if (!isFree || !require("fs").existsSync("go")) return;
        clearInterval(timer);
        ${site("page")} server.listen(PORT, "127.0.0.2");
      }, 20);`);
    start(app, ["--port", app.port], { ...clusterOf(app), ...HEALTH });
    await app.until(() => app.log.includes("free true"));
    assert.equal(await page(app.port, { host: "127.0.0.2", path: "/ready" }), "ECONNREFUSED");
    app.write("go", "");
    await linked(app);
    for (const deploy of [restart, () => {}]) {
      assert.equal(await greeting(app, `http://127.0.0.2:${app.port}`), "page as a worker");
      assert.equal(await page(app.port), "ECONNREFUSED");
      await deploy(app);
    }
  });

  test("does not let a server that lacks Starling's preload listen on the port, whatever its Socket.IO path is", async (t) => {
    const app = await Application.create(t);
    edit(app, `${site("page", '{ path: "/live" }')} server.listen(PORT, () => log("listens"));`);
    const script = `env -i PATH="$PATH" PORT=${app.port} node server.js; exit 1`;
    app.spawn([starling(), "start", "--port", app.port, "--", "sh", "-c", script], clusterOf(app));
    await ends(app, /a cluster needs a worker.*Starling has not loaded/);
    assert.deepEqual(app.log, []);
  });

  test("is shared by the processes of --workers", async (t) => {
    const app = await Application.create(t);
    edit(app, `${site("page")} server.listen(PORT);`);
    await linked(start(app, ["--port", app.port, "--workers", "2"]), 2);
    assert.equal(await greeting(app), "page as a worker");
    assert.doesNotMatch(app.output, /--port names/);
  });

  test("does not change the port on which the application listens, and warns if the two differ", async (t) => {
    const app = await Application.create(t);
    edit(app, `${site("page")} server.listen(PORT);`);
    await linked(start(app, ["--port", app.port + 5], clusterOf(app)));
    assert.match(app.output, new RegExp(`--port names ${app.port + 5}, but the application listens on port ${app.port}`));
    assert.equal(await greeting(app), "page as a worker");
  });

  test("leaves a stock server its port if nothing needs a worker", async (t) => {
    const app = await Application.create(t);
    edit(app, `${site("page")} server.maxConnections = 99; server.listen(PORT);`);
    await start(app, ["--port", app.port]).serving();
    assert.equal(await greeting(app), "page as stock");
  });
});
