// What else runs on the machine of an instance: local users, a second instance, and a forwarder to its own port.

import assert from "node:assert/strict";
import { once } from "node:events";
import { connect, createServer } from "node:net";
import { pipeline } from "node:stream";
import { describe, test } from "node:test";
import { Application } from "./harness.mjs";
import { clusterOf, edit, site, start } from "./service.mjs";

/** @param {import("node:test").TestContext} t */
async function create(t) {
  const app = await Application.create(t);
  edit(app, `${site("chat")} server.listen(PORT, "127.0.0.1");`);
  return app;
}

describe("on one machine", { concurrency: 2 }, () => {
  test("an instance does not wait for itself under an address that forwards only TCP", async (t) => {
    const app = await create(t);
    let probes = 0;
    const forwarder = createServer((socket) => {
      probes += 1;
      pipeline(socket, connect(app.port + 3, "127.0.0.1"), socket, () => {});
    });
    await once(forwarder.listen(app.port + 5, "127.0.0.1").unref(), "listening");
    await start(app, [], { ...clusterOf(app), STARLING_CLUSTER: `127.0.0.1:${app.port + 4}` }).serving();
    assert.ok(probes > 0);
  });

  for (const [open, status] of [[undefined, 401], ["true", 200]]) {
    test(`an admin address on loopback replies ${status} without a key, if admin.open is ${open}`, async (t) => {
      const app = await create(t);
      await start(app, [], { STARLING_SERVER__ADMIN_LISTEN: `127.0.0.1:${app.port + 1}`, STARLING_ADMIN__OPEN: open }).serving();
      const statuses = ["/metrics", "/livez", "/api/rooms/board/history"].map(async (path) => (await fetch(app.admin[1] + path)).status);
      assert.deepEqual(await Promise.all(statuses), [200, 200, status]);
      const { code, output } = await app.command(["rooms", ...app.admin]);
      assert.equal(code, 0, output);
    });
  }

  test("a second instance with the same variables prints how to share the rooms", async (t) => {
    const [first, second] = [await create(t), await create(t)];
    const cluster = clusterOf(first);
    await start(first, [], cluster).serving();
    assert.equal(await start(second, [], cluster).exited, 1);
    assert.match(second.output, /^error: .*--workers.*cluster\.mesh_listen.*\n$/m);
  });
});
