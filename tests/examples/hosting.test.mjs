// The recipes of docs/how-to/one-machine.md, under real service managers and as process 1.

import assert from "node:assert/strict";
import { execFile, spawnSync } from "node:child_process";
import { mkdirSync, readFileSync, symlinkSync } from "node:fs";
import { delimiter, dirname, join } from "node:path";
import { describe, test } from "node:test";
import { promisify } from "node:util";
import { Application, server } from "../workers/start/harness.mjs";
import { starling } from "../support/cluster.mjs";
import { pathOf } from "./example.mjs";

const GUIDE = readFileSync(pathOf("../../docs/how-to/one-machine.md"), "utf8");
const PATH = [dirname(starling()), pathOf("node_modules/.bin"), dirname(process.env.EXAMPLES_PYTHON), process.env.PATH].join(delimiter);
const SAVES = `for (const name of ["SIGINT", "SIGTERM"]) process.on(name, () => process.exit(log("saved " + io.sockets.sockets.size)));`;
const NAMESPACE = ["--user", "--map-root-user", "--pid", "--mount-proc", "--kill-child"];

/** A file of the guide, for the port and the folder of `app`. */
function recipe(/** @type {Application} */ app, /** @type {string} */ name) {
  const text = GUIDE.split(`file=${name}\n`)[1].split("```")[0];
  return text.replaceAll("8080", String(app.port)).replaceAll("/srv/chat", app.folder);
}

/** Resolves to the output of a script that must succeed. */
async function shell(/** @type {Application} */ app, /** @type {string} */ script, variables = {}) {
  return (await promisify(execFile)("sh", ["-ec", script], { cwd: app.folder, env: { PATH, ...variables } })).stdout;
}

async function connected(/** @type {Application} */ app) {
  const client = app.client();
  await app.until(() => client.connected);
}

/** Deploys from the application's folder, with a new environment. */
function restart(/** @type {Application} */ app) {
  return app.deploy("restart", ["--update-env"], { cwd: app.folder, variables: { PORT: app.port } });
}

describe("the hosting guide", { concurrency: 2 }, () => {
  test("pm2 gets the ready message, and stops each numbered process gracefully", async (t) => {
    const app = await Application.create();
    const variables = { PM2_HOME: join(app.folder, "pm2"), PM2_DISCRETE_MODE: "true", PM2_DISABLE_VERSION_CHECK: "true" };
    t.after(() => shell(app, "pm2 kill", variables).finally(() => app.kill()));
    // Without this file, pm2 reports its installation to a server.
    mkdirSync(variables.PM2_HOME);
    app.write("pm2/touch", "");
    // Without the message, `pm2 start` would outlast the wait below.
    app.write("ecosystem.config.cjs", recipe(app, "ecosystem.config.cjs").replace("wait_ready", "listen_timeout: 600000, $&"));
    app.write("server.js", server(`${SAVES} log(process.env.NODE_APP_INSTANCE); http.on("listening", () => process.send("ready"));`));
    let isReady = false;
    await Promise.all([shell(app, "pm2 start ecosystem.config.cjs", variables).then(() => (isReady = true)), app.until(() => isReady)]);
    const readLog = async () => (app.output = await shell(app, "cat pm2/logs/*"));
    await app.until(async () => (await readLog()).split("the application serves").length === 3);
    await restart(app);
    await connected(app);
    await shell(app, "pm2 stop chat", variables);
    await app.until(async () => (await readLog()) && app.log.length === 8);
    assert.deepEqual(app.log.map((line) => line.split(" ")[0]).sort(), ["0", "0", "1", "1", ...Array(4).fill("saved")]);
    assert.ok(app.log.includes("saved 1"), "the process with the client still has it at its signal");
  });

  test("under supervisord a deploy follows the current link", async (t) => {
    const app = await Application.create();
    t.after(() => app.stop().finally(() => app.kill()));
    for (const release of [1, 2]) {
      mkdirSync(join(app.folder, `releases/${release}`), { recursive: true });
      app.write(`releases/${release}/server.js`, server(`${SAVES} log("release ${release}");`));
    }
    symlinkSync("releases/1", join(app.folder, "current"));
    app.write("chat.conf", `[supervisord]\nchildlogdir=${app.folder}\n${recipe(app, "chat.conf")}`);
    await connected(app.spawn(["supervisord", "--nodaemon", "--configuration", "chat.conf"], { PATH }));
    assert.match(await shell(app, recipe(app, "deploy.sh")), /restarting the application in \S+releases\/2 /);
    await app.stop();
    assert.match(await shell(app, "cat chat-stdout*"), /> release 1.*> saved 1.*> release 2.*> saved/s);
  });

  const skip = spawnSync("unshare", [...NAMESPACE, "true"]).status !== 0 && "this system allows no user namespace";
  for (const file of ["Dockerfile", "Procfile"]) {
    test(`the command of the ${file} works as process 1 with a read-only root`, { skip }, async (t) => {
      const app = await Application.create(t);
      const [, words, line] = /^CMD (.*)|^web: (.*)/m.exec(recipe(app, file));
      app.write("package.json", '{"scripts": {"start": "node server.js"}}');
      app.write("server.js", server(`${SAVES}
        const orphan = Number(require("child_process").execSync("sleep 0.1 & echo $!"));
        app.get("/orphan", (_, response) => response.json(fs.existsSync("/proc/" + orphan)));
        app.get("/write", (_, response) => fs.writeFile("file", "", (error) => response.send(error?.code)));`));
      const readOnly = 'for path in / /tmp .; do mount -o remount,bind,ro "$(stat -c %m $path)"; done';
      const variables = { PATH, PORT: app.port, STARLING_SERVER__HEALTH_PATH: "/healthz" };
      await app.spawn(["unshare", ...NAMESPACE, "sh", "-ec", `${readOnly}; exec ${line ?? JSON.parse(words).join(" ")}`], variables).serving();
      assert.equal(await app.page("/write"), "200 EROFS");
      await app.until(async () => (await app.page("/orphan")) === "200 false");
      assert.equal((await fetch(`${app.url}/healthz`)).status, 200);
      // The application has requested only 127.0.0.1.
      await assert.rejects(fetch(`http://127.0.0.2:${app.port}/healthz`));
      await restart(app);
      await connected(app);
      process.kill(app.processes().find((pid) => /^NSpid:.*\t1$/m.test(readFileSync(`/proc/${pid}/status`, "utf8"))), "SIGTERM");
      assert.deepEqual([await app.exited, app.log.at(-1)], [0, "saved 1"]);
    });
  }
});
