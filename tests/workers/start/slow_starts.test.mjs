// Restarts of applications that need long to start, or that add their handlers late.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { Application } from "./harness.mjs";
import { clusterOf, edit, linked, page, restart, service, site, start } from "./service.mjs";

const SHORT_WAIT = { STARLING_SERVER__UPSTREAM_WAIT: "500ms" };
const after = (ms, name) => `log("loads"); setTimeout(() => { ${site(name)} server.listen(PORT); }, ${ms});`;
const lateListener = (namespace) => `
  const server = require("http").createServer(), io = require("socket.io")(server);
  io.use((_, next) => next());
  setTimeout(() => greet(io.of("${namespace}"), "late"), 1500);
  server.listen(PORT);`;

/** Restarts the application and sends an HTTP request while the new process loads. Resolves to both results. */
async function pageInRestart(app) {
  const restarted = app.command(["restart", "--timeout", "1"]);
  await app.until(() => app.log.length === 2);
  return Promise.all([page(app.port), restarted]);
}

describe("a restart", { concurrency: 2 }, () => {
  test("keeps an HTTP request waiting beyond its timeout, if the new process starts as slowly as the last one", async (t) => {
    const app = await service(t, after(3000, "old"), [], SHORT_WAIT);
    await linked(app);
    edit(app, after(3000, "new"));
    const [body, { output }] = await pageInRestart(app);
    assert.match(output, /it keeps starting/);
    assert.equal(body, "new");
  });

  test("fails a waiting HTTP request if the new process takes far longer to start than the last one", async (t) => {
    const app = await service(t, after(0, "old"), [], SHORT_WAIT);
    await linked(app);
    edit(app, after(600_000, "new"));
    const [body] = await pageInRestart(app);
    assert.match(body, /did not respond/);
  });

  test("holds the clients until the connection listener exists, if the last process had one", async (t) => {
    const app = await service(t, `${site("first")} server.listen(PORT);`);
    await linked(app);
    const clients = Array.from({ length: 5 }, () => app.client());
    await app.until(() => clients.every(({ seen }) => seen.hello.length === 1));
    edit(app, lateListener("/"));
    await restart(app);
    await app.until(() => clients.every(({ connected }) => connected));
    await app.until(() => clients.every(({ seen }) => seen.hello[1] === "late as a worker"));
  });

  test("admits the clients of a version that no longer has a connection listener", async (t) => {
    const app = await service(t, `${site("first")} server.listen(PORT);`);
    await linked(app);
    edit(app, lateListener("/other"));
    await restart(app);
    const client = app.client();
    await app.until(() => client.connected);
  });

  test("of a stock server prints no statistics", async (t) => {
    const app = await service(t, `${site("page")} server.maxConnections = 99; server.listen(PORT);`);
    await app.serving();
    const output = await restart(app);
    assert.match(output, /were not counted/);
    assert.doesNotMatch(output, /failed requests/);
  });

  test("in a cluster advises a reload, once another instance could serve", async (t) => {
    const apps = [await Application.create(t), await Application.create(t)];
    const shared = { ...clusterOf(apps[0]), STARLING_CLUSTER: apps.map((app) => clusterOf(app).STARLING_CLUSTER).join() };
    for (const [index, app] of apps.entries()) {
      edit(app, `${site("page")} server.listen(PORT);`);
      await linked(start(app, [], { ...shared, STARLING_CLUSTER__MESH_LISTEN: clusterOf(app).STARLING_CLUSTER }));
      assert.equal(/`starling reload`.*out of the balancer/.test(await restart(app)), index === 1);
    }
  });
});
