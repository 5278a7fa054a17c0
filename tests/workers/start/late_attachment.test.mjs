// After a restart the node still has the port, so it must decide whether a handshake waits or goes to the application.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { Application } from "./harness.mjs";
import { clusterOf, edit, greeting, page, restart, service, site, start } from "./service.mjs";

const HANDSHAKE = "/socket.io/?EIO=4&transport=polling";

/** An application that attaches Socket.IO at the first request for `trigger`. */
const attachingAt = (trigger, name, path = "/socket.io") => `
  let io;
  const server = require("http").createServer(({ url }, response) => {
    if (url.startsWith("${trigger}")) io ??= greet(require("socket.io")(server, { path: "${path}" }), "${name}");
    response.end("${name}");
  }).listen(PORT);`;

describe("after a restart", { concurrency: 2 }, () => {
  for (const [place, variables, path, transports] of [
    ["on one instance", () => ({}), "/socket.io", ["polling"]],
    ["in a cluster", clusterOf, "/api/socket", ["websocket"]],
  ]) {
    test(`a reconnecting client attaches Socket.IO ${place}`, async (t) => {
      const app = await Application.create(t);
      edit(app, attachingAt(path, "old", path));
      const { seen } = start(app, [], variables(app)).client({ path, transports });
      await app.until(() => seen.hello.length > 0);
      edit(app, attachingAt(path, "new", path));
      await restart(app);
      await app.until(() => seen.hello.length > 1);
      assert.deepEqual(seen.hello, ["old as a worker", "new as a worker"]);
    });
  }

  test("a handshake waits for a Socket.IO server that follows its HTTP server", async (t) => {
    const app = await service(t, `${site("old")} server.listen(PORT);`);
    await greeting(app);
    edit(app, attachingAt("/attach", "new"));
    const restarted = restart(app);
    await app.until(async () => (await page(app.port)) === "new");
    const handshake = page(app.port, { path: HANDSHAKE });
    assert.equal(await page(app.port), "new");
    await page(app.port, { path: "/attach" });
    assert.match(await handshake, /"sid"/);
    await restarted;
  });

  test("a stock server gets its clients at server.listen", async (t) => {
    const app = await Application.create(t);
    edit(app, `${site("old")} server.listen(PORT);`);
    start(app, [], { STARLING_SERVER__LISTEN: `[::]:${app.port}` });
    assert.equal(await greeting(app), "old as a worker");
    edit(app, `${site("new", `{ transports: ["polling", "websocket", "webtransport"] }`)} server.listen(PORT);`);
    await restart(app);
    assert.equal(await greeting(app), "new as stock");
  });
});
