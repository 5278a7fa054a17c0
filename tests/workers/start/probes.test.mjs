// An instance of a cluster whose application lacks the preload must not pass its probe, and its tools must still run.

import assert from "node:assert/strict";
import { rmSync } from "node:fs";
import { join } from "node:path";
import { describe, test } from "node:test";
import { starling } from "../../support/cluster.mjs";
import { Application } from "./harness.mjs";
import { clusterOf, edit, greeting, page, site } from "./service.mjs";

const CLEARED = 'env -i PATH="$PATH" PORT=$OWN';
const SERVER = `${site("page")} server.listen(PORT, "127.0.0.1", () => log("listens"));`;

/** Runs a shell script, in which `$OWN` is the application's port. */
const run = (app, script, variables) =>
  app.spawn([starling(), "start", "--", "sh", "-c", script], { OWN: app.port, ...clusterOf(app), ...variables });
const atNode = ({ port }) => ({ STARLING_SERVER__LISTEN: `[::]:${port}`, STARLING_SERVER__HEALTH_PATH: "/ready" });
const ends = (app, reason) => app.until(() => app.child.exitCode === 1 && reason.test(app.output));

describe("an application without the preload", { concurrency: 2 }, () => {
  test("cannot listen on PORT after an entry script's exec", async (t) => {
    const app = await Application.create(t);
    // The pause stands for the start of a real application.
    edit(app, `setTimeout(() => { ${SERVER} }, 1000);`);
    run(app, "export NODE_OPTIONS=; node -e 0; exec node server.js", { PORT: app.port });
    await ends(app, /a cluster needs a worker.*replaced NODE_OPTIONS/);
    assert.deepEqual(app.log, []);
  });

  test("cannot listen at server.listen, however it was started", async (t) => {
    const app = await Application.create(t);
    edit(app, SERVER);
    await ends(run(app, `${CLEARED} node server.js; exit 1`, atNode(app)), /ended before it served/);
    assert.deepEqual(app.log, []);
  });

  test("is found without PORT, while a tool that listens is left alone", async (t) => {
    const app = await Application.create(t);
    edit(app, SERVER);
    edit(app, `
      const tool = require("http").createServer((_, response) => {
        response.end("metrics");
        tool.close(() => log("migrated"));
      }).listen(PORT + 5, "127.0.0.1");`, "tool.js");
    run(app, `${CLEARED} node tool.js; ${CLEARED} node server.js; true`);
    await ends(app, /a cluster needs a worker.*has removed the variables/);
    assert.equal(app.log[0], "migrated");
  });

  test("is found without PORT if the package is missing", async (t) => {
    const app = await Application.create(t);
    edit(app, SERVER);
    rmSync(join(app.folder, "node_modules/starling-worker"));
    await ends(run(app, "PORT=$OWN exec node server.js"), /a cluster needs a worker.*starling-worker is missing/);
  });

  test("gets its PORT if it loads the package itself", async (t) => {
    const app = await Application.create(t);
    edit(app, `setTimeout(async () => {
      const { useStarling } = require("starling-worker");
      ${site("page")} await useStarling(io);
      server.listen(PORT, "127.0.0.1");
    }, 500);`);
    run(app, "NODE_OPTIONS= exec node server.js", { PORT: app.port });
    assert.equal(await greeting(app), "page as a worker");
  });
});

test("at server.listen, an application is ready before a request attaches Socket.IO", async (t) => {
  const app = await Application.create(t);
  edit(app, `
    const server = require("http").createServer(({ url }, response) => {
      if (url === "/attach") greet(require("socket.io")(server), "late");
      response.end("page");
    }).listen(PORT);`);
  run(app, `${CLEARED} node -e 0; PORT=$OWN exec node server.js`, atNode(app));
  await app.until(() => fetch(`${app.url}/ready`).then(({ ok }) => ok, () => false));
  assert.equal(await page(app.port, { path: "/attach" }), "page");
  assert.equal(await greeting(app), "late as a worker");
});

test("at server.listen, a handshake can attach Socket.IO although another instance's worker has linked", async (t) => {
  const [app, peer] = [await Application.create(t), await Application.create(t)];
  const { STARLING_CLUSTER, STARLING_SECRET } = clusterOf(app);
  const shared = { STARLING_CLUSTER: `${STARLING_CLUSTER},${clusterOf(peer).STARLING_CLUSTER}`, STARLING_SECRET };
  edit(peer, SERVER);
  edit(app, `
    const server = require("http").createServer(({ url }, response) => {
      if (url.startsWith("/socket.io")) greet(require("socket.io")(server), "late");
      response.end("page");
    }).listen(PORT);`);
  for (const each of [app, peer]) run(each, "PORT=$OWN exec node server.js", { ...atNode(each), ...shared, STARLING_LOG__FILTER: "info" });
  await app.until(() => app.output.includes("worker linked"));
  await app.until(async () => (await page(app.port)) === "page");
  assert.equal(await page(app.port, { path: "/socket.io/?EIO=4&transport=polling" }), "page");
  assert.equal(await greeting(app), "late as a worker");
});
