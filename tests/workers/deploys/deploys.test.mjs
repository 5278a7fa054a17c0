// A `starling restart` or `starling reload` that reports success has deployed.

import assert from "node:assert/strict";
import { mkdirSync, rmSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { describe, test } from "node:test";
import { Application, server } from "../start/harness.mjs";

async function assertFails(command, pattern) {
  const { code, output } = await command;
  assert.equal(code, 1, output);
  assert.match(output, pattern);
}

describe("deploys", { concurrency: 3 }, () => {
  test("a restart stops all processes before it starts any, while requests wait", async (t) => {
    const app = await Application.create(t);
    app.write("server.js", server(`
      log("start");
      process.on("SIGTERM", () => setTimeout(() => process.exit(log("end")), 1000 * process.env.NODE_APP_INSTANCE));`));
    await app.start(["--workers", "2", "node", "server.js"], { STARLING_SERVER__UPSTREAM_WAIT: "10ms" }).serving(2);
    const [page] = await Promise.all([app.until(() => app.log.includes("end")).then(() => app.page()), app.deploy("restart")]);
    assert.deepEqual([page, app.log.slice(2)], ["200 page", ["end", "end", "start", "start"]]);
  });

  test("a restart accepts a setup page, and reports a crash with its output", async (t) => {
    const app = await Application.create(t);
    app.write("server.js", server());
    await app.start(["node", "server.js"]).serving();
    app.write("server.js", `throw new Error("no " + "database");`);
    await assertFails(app.command(["restart", ...app.admin]), /no database.*the new process ended/s);
    app.write("server.js", `require("http").createServer((_, response) => response.end("setup")).listen(process.env.PORT);`);
    assert.match(await app.deploy("restart"), /has no Socket.IO server yet/);
    assert.equal(await app.page(), "200 setup");
  });

  test("a deploy finds the application of its folder, follows its link, and replaces the environment on request", async (t) => {
    const [app, other] = [await Application.create(t), await Application.create(t)];
    const cwd = join(app.folder, "live");
    const release = (name) => {
      mkdirSync(join(app.folder, name));
      app.write(`${name}/server.js`, server(`app.get("/v", (_, response) => response.send(["${name}", process.env.KEY, process.env.OLD].join()));`));
      rmSync(cwd, { force: true });
      symlinkSync(name, cwd);
    };
    release("a");
    other.write("server.js", server(`log("start");`));
    await Promise.all([app.start(["node", "server.js"], { KEY: "1", OLD: "x" }, { cwd }).serving(), other.start(["node", "server.js"]).serving()]);
    release("b");
    assert.match(await app.deploy("reload", [], { cwd, variables: { KEY: "2" } }), /reloading the application in \S+\/b /);
    assert.equal(await app.page("/v"), "200 b,1,x");
    release("c");
    const fromOther = { cwd: other.folder, variables: { KEY: "3", PORT: app.port } };
    assert.match(await app.deploy("restart", ["--update-env", "--port", app.port], fromOther), /lacks OLD/);
    assert.deepEqual([await app.page("/v"), other.log], ["200 c,3,", ["start"]]);

    const failing = { cwd, variables: { NODE_OPTIONS: "--no-such-option" } };
    await assertFails(app.command(["reload", ...app.admin, "--update-env"], failing), /keeps running/);
    const request = { method: "POST", headers: { "content-type": "application/json" }, body: '{"ticket": 1}' };
    assert.equal((await fetch(`${app.admin[1]}/api/reload`, request)).status, 409);
    await app.deploy("restart");
    assert.equal(await app.page("/v"), "200 c,3,");
  });

  test("a reload names a second port and a lock, but not a port that the system has assigned", async (t) => {
    const app = await Application.create(t);
    const listen = (port) => `const second = require("net").createServer().on("error", () => {}).listen(${port}, "127.0.0.1");`;
    app.write("server.js", server(listen(app.port + 7)));
    await app.start(["node", "server.js"]).serving();
    await assertFails(app.reload(), new RegExp(`listens on port ${app.port + 7}.*starling restart`));
    app.write("server.js", server(`${listen(0)} second.on("listening", () => log(second.address().port));`));
    await app.deploy("reload", ["--force"]);
    await app.deploy("reload");
    const assigned = app.log.at(-1);
    app.write("server.js", server(listen(assigned)));
    await assertFails(app.reload(), new RegExp(`listens on port ${assigned}.*keeps running`));
    app.write("server.js", server(`require("child_process").spawnSync("flock", ["0"], { stdio: [fs.openSync("db.lock", "w")] });`));
    await app.deploy("restart");
    await assertFails(app.reload(), /exclusive lock on \S+db\.lock.*starling restart/);
  });

  for (const option of ["--resume", "--recover"]) {
    test(`with ${option}, the old version stays if the new one refuses its users`, async (t) => {
      const app = await Application.create(t);
      app.write("server.js", server());
      await app.start([option, "node", "server.js"]).serving();
      const clients = Array.from({ length: 12 }, () => app.client({ transports: ["websocket"] }));
      const greeted = (count) => app.until(() => clients.every(({ seen }) => seen.hello.length === count));
      await greeted(1);
      await app.deploy("reload");
      await greeted(2);
      app.write("server.js", server(`io.use((_, next) => next(new Error("wrong secret")));`));
      await assertFails(app.reload(), /refused \d+ of \d+ returning clients.*keeps running/);
      await app.until(() => clients.every((client) => (client.active ? client : client.connect()).connected));
      assert.equal(new Set(clients.flatMap(({ seen }) => seen.hello)).size, 2);
      if (option === "--resume") await app.deploy("reload", ["--force"]);
      else assert.match(await app.deploy("restart"), /warning: the new process refused \d+ of \d+ returning clients/);
    });
  }

  test("a process that is too slow for its reload finishes its start, and is then stopped", async (t) => {
    const app = await Application.create(t);
    app.write("migrate.sh", "");
    app.write("server.js", server());
    await app.start(["sh", "-c", "sh migrate.sh && node server.js"]).serving();
    const client = app.client();
    app.write("migrate.sh", "echo step one; until [ -e go ]; do sleep 0.1; done; echo '> migrated'");
    await assertFails(app.reload("--timeout", "5"), /s: waiting for the new process, which has printed: step one.*within 5 s/s);
    app.write("go", "");
    await app.until(() => app.output.includes("the process of the failed reload has ended"));
    assert.deepEqual([app.log, client.seen.disconnect, await app.page()], [["migrated"], [], "200 page"]);
  });

  test("NODE_OPTIONS of .npmrc and of a start script apply beside the preload, and a shell file's is named", async (t) => {
    const app = await Application.create(t);
    const script = (start) => app.write("package.json", JSON.stringify({ scripts: { start } }));
    app.write("server.js", server(`log([process.title, ...process.argv.slice(2)].join());`));
    app.write(".npmrc", "node-options=--title=npmrc");
    script("node server.js");
    await app.start(["--", "npm", "start", "--silent"]).serving();
    script(`NODE_OPTIONS='--title=script --no-warnings' node server.js "a NODE_OPTIONS=b"`);
    await app.deploy("restart");
    assert.deepEqual(app.log, ["npmrc", "script,a NODE_OPTIONS=b"]);
    app.write("start.sh", "NODE_OPTIONS=--no-warnings node server.js");
    script("sh start.sh");
    for (const verb of ["reload", "restart"]) await assertFails(app.command([verb, ...app.admin, "--timeout", "90"]), /a script has replaced NODE_OPTIONS/);
  });
});
