// No setting of `starling start` is ignored silently.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { copyFile, link, mkdir } from "node:fs/promises";
import { join } from "node:path";
import { describe, test } from "node:test";
import { starling } from "../../support/cluster.mjs";
import { freshFolder } from "../../support/scratch.mjs";
import { Application } from "./harness.mjs";
import { edit, greeting, linked, refused, service, site, start } from "./service.mjs";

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

  test("a route_by key that no client sends, and likely mistakes in variables and flags, get warnings", async (t) => {
    const variables = { STARLING_WORKERS__ROUTE_BY: "query:room", STARLING_RECOVER: "true", STARLING_RESUMEE: "1" };
    const app = await service(t, SERVER, ["--replay", "a,b", "--retain", "'score'"], { ...variables, STARLING_STORE__KIND: "memory" });
    await linked(app);
    for (let client = 0; client < 3; client++) await greeting(app);
    await app.until(() => app.output.includes('no handshake has had "query:room"'));
    for (const warning of [/STARLING_RECOVER.*--recover/, /STARLING_RESUMEE.*--resume/, /"a,b".*has a comma/, /'score'.*has quotes/]) {
      assert.match(app.output, warning);
    }
  });

  test("a Starling variable that only the application loads fails the start, and is named without its value", async (t) => {
    const app = await Application.create(t);
    edit(app, `Object.assign(process.env, { STARLING_REPLAY_ROOMS: "a", STARLING_SERVICE_HOST: "b" }); ${SERVER}`);
    app.write("production.env", "STARLING_CLUSTER=chat.internal\nSTARLING_SECRET=hunter2\nSTARLING_LIMITS__PER_IP=7\n");
    app.spawn([starling(), "start", "--", "node", "--env-file=production.env", "server.js"], { PORT: app.port, STARLING_LIMITS__PER_IP: "9" });
    await refused(app, /set STARLING_CLUSTER, STARLING_REPLAY__ROOMS, STARLING_SECRET in the environment/);
    assert.doesNotMatch(app.output, /hunter2/);
  });

  test("a secret in .env without a cluster neither fails the start nor gets a warning", async (t) => {
    const app = await Application.create(t);
    app.write(".env", "STARLING_SECRET=hunter2\n");
    edit(app, SERVER);
    await app.start(["node", "--env-file=.env", "server.js"]).serving();
    assert.equal(await greeting(app), "page as a worker");
    assert.doesNotMatch(app.output, /STARLING_SECRET/);
  });

  test("an unused .env file is ignored, and a Starling variable that a new version sets fails a reload but not a restart", async (t) => {
    const app = await Application.create(t);
    app.write(".env", "STARLING_CLUSTER=chat.internal\n");
    edit(app, SERVER);
    await app.start(["node", "server.js"]).serving();
    edit(app, `process.env.STARLING_LIMITS__PER_IP = "7"; ${SERVER}`);
    assert.match((await app.reload()).output, /set STARLING_LIMITS__PER_IP .*the old one keeps running/);
    assert.match(await app.deploy("restart"), /will be refused.*set STARLING_LIMITS__PER_IP/);
    assert.equal(await greeting(app), "page as a worker");
  });

  test("the NODE_OPTIONS of an environment file are refused before node runs without them, and apply after a loader", async (t) => {
    const [direct, loaded] = await Promise.all([Application.create(t), Application.create(t)]);
    edit(direct, `log("ran"); ${SERVER}`);
    direct.write("production.env", "# Masks card numbers.\nexport NODE_OPTIONS='--require ./guard.js'\n");
    direct.start(["sh", "-c", "node --env-file production.env server.js"]);
    edit(loaded, SERVER);
    edit(loaded, 'log("guarded");', "guard.js");
    loaded.write("dotenv", `process.env.NODE_OPTIONS ??= "--require ./guard.js";
      require("child_process").spawn("node", ["server.js"], { stdio: "inherit" });`);
    await Promise.all([refused(direct, /NODE_OPTIONS in production\.env/), loaded.start(["node", "dotenv"]).serving()]);
    assert.deepEqual([direct.log, loaded.log, await greeting(loaded)], [[], ["guarded"], "page as a worker"]);
  });

  test("the PYTHONPATH of an environment file applies under node, and is refused under uv", async (t) => {
    const [node, uv] = await Promise.all([Application.create(t), Application.create(t)]);
    const program = join(node.folder, "starling");
    // Fake an installation with the Python worker package, because Starling sets `PYTHONPATH` only if it has that.
    await mkdir(join(node.folder, "lib/starling/python"), { recursive: true });
    await link(starling(), program).catch(() => copyFile(starling(), program));
    for (const app of [node, uv]) app.write(".env", "PYTHONPATH=src # the sources\n");
    edit(node, `log(process.env.PYTHONPATH); ${SERVER}`);
    node.spawn([program, "start", "--", "node", "--env-file=.env", "server.js"], { PORT: node.port, PYTHONPATH: undefined });
    uv.spawn([program, "start", "--", "uv", "run", "--env-file", ".env", "app.py"], { PYTHONPATH: undefined });
    await Promise.all([node.serving(), refused(uv, /PYTHONPATH in \.env/)]);
    assert.match(node.log[0], /starling\/python:src$/);
  });

  test("config check and config show take the settings of start with --start", async (t) => {
    const app = await Application.create(t);
    app.write("start.toml", '[replay]\nevents = ["said"]\n[workers]\nroute_by = "query:roomId"\n');
    const run = (...words) => app.command(["config", ...words, "--config", "start.toml"]);
    const [refused, checked, shown] = [await run("check"), await run("check", "--start"), await run("show", "--start")];
    assert.deepEqual([refused.code, checked.code, shown.code], [78, 0, 0]);
    assert.match(refused.output, /add --start/);
    assert.match(shown.output, /^# connections = 1000000$/m);
    assert.match(shown.output, /query:roomId/);
    assert.match(shown.output, /^# each start chooses store\.dir$/m);
    assert.doesNotMatch(shown.output, /starling-data|^(admin_)?listen =/m);

    const settings = shown.output.split("\n").filter((line) => /^\w/.test(line));
    assert.deepEqual(settings.map((line) => line.split(" ")[0]), ["filter", "enabled", "route_by", "events"]);
    app.write("shown.toml", shown.output);
    edit(app, SERVER);
    await start(app, ["--config", "shown.toml"], { XDG_STATE_HOME: freshFolder() }).serving();
    assert.equal(await greeting(app), "page as a worker");
  });

  test("a list in a variable may have the forms of YAML and Helm", async (t) => {
    const app = await Application.create(t);
    const retained = (value) => {
      const env = { ...process.env, STARLING_REPLAY__RETAIN: value };
      return JSON.parse(execFileSync(starling(), ["config", "show", "--start", "--json"], { cwd: app.folder, env, stdio: "pipe" }))["replay.retain"].value;
    };
    for (const value of ["[score, the clock]", "[ 'score',the clock ]", "{score,the clock}"]) assert.deepEqual(retained(value), ["score", "the clock"], value);
    assert.deepEqual(retained("[game] score,[game]"), ["[game] score", "[game]"]);
  });

  test("a flag's surplus value is not run as the command", async (t) => {
    const app = await Application.create(t);
    const run = (line) => app.command(line.split(" "));
    for (const [line, cause] of [
      ["start --balance true -- node server.js", /"true" after --balance.*takes no value/s],
      ["start --recover False node server.js", /"False" after --recover.*takes no value/s],
      ["check --balance even -- node server.js", /"even" after --balance.*takes no value/s],
      ["start --retain score clock-tick -- node server.js", /"clock-tick" after --retain.*repeat the flag/s],
    ]) {
      const { code, output } = await run(line);
      assert.equal(code, 78, output);
      assert.match(output, cause);
    }
    app.write("own.sh", 'echo "ran with $*"');
    assert.match((await run("start --recover sh own.sh -- a")).output, /ran with -- a/);
  });
});
