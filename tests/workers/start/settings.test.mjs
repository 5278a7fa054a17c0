// No setting of `starling start` is ignored silently.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { starling } from "../../support/cluster.mjs";
import { Application } from "./harness.mjs";
import { edit, greeting, linked, service, site } from "./service.mjs";

const SERVER = `${site("page")} io.on("connection", (socket) => socket.emit("said", process.pid)); server.listen(PORT);`;

describe("settings", { concurrency: 2 }, () => {
  test("route_by finds a name with a capital letter", async (t) => {
    const app = await service(t, SERVER, ["--workers", "2"], { STARLING_WORKERS__ROUTE_BY: "query:roomId" });
    await linked(app, 2);
    const clients = Array.from({ length: 8 }, () => app.client({ query: { roomId: "blue" } }));
    await app.until(() => clients.every(({ seen }) => seen.said.length > 0));
    assert.equal(new Set(clients.map(({ seen }) => seen.said[0])).size, 1);
    assert.doesNotMatch(app.output, /routes nothing/);
  });

  test("a key that no client sends, and near misses of flags, get warnings", async (t) => {
    const variables = { STARLING_WORKERS__ROUTE_BY: "query:room", STARLING_RECOVER: "true", STARLING_RESUMEE: "1" };
    const app = await service(t, SERVER, ["--replay", "a,b", "--retain", "'score'"], { ...variables, STARLING_STORE__KIND: "memory" });
    await linked(app);
    for (let client = 0; client < 3; client++) await greeting(app);
    await app.until(() => app.output.includes('no handshake has had "query:room"'));
    for (const warning of [/STARLING_RECOVER.*--recover/, /STARLING_RESUMEE.*--resume/, /"a,b".*has a comma/, /'score'.*has quotes/]) {
      assert.match(app.output, warning);
    }
  });

  test("the variables of an environment file that have no effect are named, without their values", async (t) => {
    const app = await Application.create(t);
    edit(app, SERVER);
    app.write("production.env", "NODE_OPTIONS=--max-old-space-size=200\n");
    app.write(".env", "STARLING_CLUSTER=chat.internal\nSTARLING_SECRET=hunter2\nSTARLING_LIMITS__PER_IP=7\n");
    app.write("start.sh", "node --env-file production.env server.js");
    app.spawn([starling(), "start", "--", "sh", "start.sh"], { PORT: app.port, STARLING_LIMITS__PER_IP: "9" });
    await app.until(() => app.output.includes("NODE_OPTIONS in production.env has no effect"));
    assert.match(app.output, /does not read \.env: set STARLING_CLUSTER, STARLING_SECRET in the environment/);
    assert.doesNotMatch(app.output, /hunter2/);
  });

  test("config check and config show take the settings of start with --start", async (t) => {
    const app = await Application.create(t);
    app.write("start.toml", '[replay]\nevents = ["said"]\n[workers]\nroute_by = "query:roomId"\n');
    const run = (...words) => app.command(["config", ...words, "--config", "start.toml"]);
    const [refused, checked, shown] = [await run("check"), await run("check", "--start"), await run("show", "--start")];
    assert.deepEqual([refused.code, checked.code, shown.code], [78, 0, 0]);
    assert.match(refused.output, /add --start/);
    assert.match(shown.output, /^connections = 1000000$/m);
    assert.match(shown.output, /query:roomId/);
  });
});
