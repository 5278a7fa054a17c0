// `starling start` and `starling reload` with real applications. Needs WORKER_PYTHON.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { readdirSync } from "node:fs";
import { delimiter } from "node:path";
import { describe, test } from "node:test";
import { saved } from "../../support/scratch.mjs";
import { Application, chat, inPackage } from "../start/harness.mjs";

const pids = ({ output }, version) => [...output.matchAll(`started ${version} as (\\d+)`)].map(([, pid]) => Number(pid));

async function assertReloads(application, ...flags) {
  const { code, output } = await application.reload(...flags);
  assert.equal(code, 0, output + application.output);
}

/** Sends requests that each broadcast their number, until the returned function is called. */
function traffic(application) {
  const requests = [];
  const send = () => requests.push(application.page(`/say/${requests.length}`, { method: "POST" }).catch(String));
  const timer = setInterval(send, 50).unref();
  return async () => {
    clearInterval(timer);
    assert.deepEqual((await Promise.all(requests)).filter((result) => !result.startsWith("200")), []);
    return requests.map((_, number) => number);
  };
}

describe("applications under starling start", { concurrency: 3 }, () => {
  test("an unmodified chat is reloaded without a loss, and a broken version is refused", async (t) => {
    const app = await Application.create(t);
    app.write("server.js", chat(1, app.port));
    await app.start(["--recover", "--", "node", "server.js"]).serving();
    const client = app.client();
    await app.until(() => client.seen.hello.length > 0);
    const end = traffic(app);

    app.write("server.js", chat(2, app.port, "throw new Error('no such ' + 'table');"));
    const crashed = await app.reload();
    assert.equal(crashed.code, 1);
    assert.match(crashed.output, /no such table.*exit status: 1.*keeps running/s);
    app.write("server.js", "setInterval(() => {}, 1000);");
    assert.match((await app.reload("--timeout", "1")).output, /within 1 s: it has no Socket.IO server/);
    assert.deepEqual([await app.page(), client.seen.disconnect], ["200 version 1", []]);

    app.write("server.js", chat(3, app.port));
    await assertReloads(app);
    assert.equal(await app.page(), "200 version 3");
    assert.ok(!app.processes().includes(pids(app, 1)[0]));
    const sent = await end();
    await app.until(() => client.seen.said.length >= sent.length && client.seen.hello.includes(3));
    assert.deepEqual(client.seen.said.map(Number).sort((a, b) => a - b), sent);

    app.child.kill("SIGINT");
    assert.equal(await app.exited, 0, app.output);
    assert.deepEqual([app.processes(), readdirSync(app.folder).sort()], [[], ["node_modules", "server.js"]]);
    assert.doesNotMatch(app.output, /StarlingWarning/);
  });

  test("an ES module under npm keeps its options and its signal handler, and --stop-first never runs it twice", async (t) => {
    const app = await Application.create(t);
    app.write("package.json", '{"type": "module", "scripts": {"start": "node server.js"}}');
    app.write("server.js", `
      import { createServer } from "node:http";
      import { setTimeout as sleep } from "node:timers/promises";
      import { Server } from "socket.io";
      const server = createServer((_, response) => response.end("page")).listen(${app.port});
      createServer((_, response) => response.end("metrics")).listen(${app.port + 6}, "127.0.0.1");
      await sleep(50);
      const cors = { origin: (origin, decide) => decide(null, origin === "https://friend.test") };
      const io = new Server(server, { path: "/live", pingInterval: 7000, maxHttpBufferSize: 5e6, cors });
      io.on("connection", () => {});
      process.once("SIGTERM", () => sleep(200).then(() => process.exit(console.log("saved"))));
      console.log("loaded");`);
    await app.start(["npm", "start"], { STARLING_SOCKETIO__PING_TIMEOUT: "9s" }).serving();
    const handshake = (origin) => app.page("/live/?EIO=4&transport=polling", { headers: { origin } });
    assert.match(await handshake("https://friend.test"), /^200 .*"pingInterval":7000,"pingTimeout":9000,"maxPayload":5000000/);
    const foreign = await fetch(`${app.url}/live/?EIO=4&transport=polling`, { headers: { origin: "https://other.test" } });
    assert.equal(foreign.headers.get("access-control-allow-origin"), null);
    assert.equal(await (await fetch(`http://127.0.0.1:${app.port + 6}`)).text(), "metrics");

    assert.match((await app.reload("--force")).output, /EADDRINUSE.*starling restart/s);
    app.output = "";
    const reloaded = assertReloads(app, "--stop-first");
    await app.until(() => app.output.includes("saved"));
    assert.equal(await app.page(), "200 page");
    await reloaded;
    assert.match(app.output, /saved.*loaded/s);
  });

  test("the application's own call wins, and its clients wait for the middleware that precedes listen", async (t) => {
    const app = await Application.create(t);
    app.write("server.mjs", `
      import { createServer } from "node:http";
      import { Server } from "socket.io";
      import { useStarling } from "starling-worker";
      const server = createServer((_, response) => response.end("page"));
      const io = new Server(server);
      io.on("connection", (socket) => socket.emit("hello", process.pid + " " + socket.data.checked));
      await useStarling(io, { resume: true });
      console.log("linked");
      await new Promise((resolve) => setTimeout(resolve, 500));
      io.use((socket, next) => next(void (socket.data.checked = true)));
      server.listen(process.env.PORT);`);
    await app.start(["node", "server.mjs"]).until(() => app.output.includes("linked"));
    const client = app.client();
    await app.until(() => client.seen.hello.length === 1);
    await assertReloads(app);
    await app.until(() => client.seen.hello.length === 2);
    assert.deepEqual([client.seen.hello.map((text) => text.split(" ")[1]), client.seen.disconnect], [["true", "true"], []]);
  });

  test("two processes share the requests, a crashed one is restarted, and a second signal kills both", async (t) => {
    const app = await Application.create(t);
    const extra = `app.get("/pid", (_, response) => response.send(String(process.pid)));
      process.on("SIGTERM", () => console.log("ignored"));`;
    app.write("server.js", chat(1, "process.env.PORT", extra));
    await app.start(["--workers", "2", "--", "node", "server.js"]).serving(2);
    const served = new Set();
    await app.until(async () => served.add(await app.page("/pid")).size === 2);
    process.kill(pids(app, 1)[0], "SIGKILL");
    await app.serving(3);
    await app.until(async () => (await app.page("/pid")) === `200 ${pids(app, 1)[2]}`);
    app.child.kill("SIGTERM");
    await app.until(() => app.output.includes("ignored"));
    const again = setInterval(() => app.child.kill("SIGTERM"), 300).unref();
    await once(app.child, "exit").finally(() => clearInterval(again));
    assert.match(app.output, /killing the application/);
  });

  test("a member of a configured cluster keeps the application's options at SIGHUP, and serves while another is reloaded and stopped", async (t) => {
    const apps = [await Application.create(t), await Application.create(t)];
    const [cluster, worker, admin] = [1, 2, 3].map(() => saved(randomBytes(32).toString("base64")));
    for (const [index, app] of apps.entries()) {
      app.write("server.js", chat(index, app.port).replace("(server)", "(server, { pingInterval: 7000 })"));
      app.write("node.toml", `
        admin.keys = [{role = "worker", key_file = "${worker}"}, {role = "admin", key_file = "${admin}"}]
        drain.window = "100ms"
        [cluster]
        node = "gw-${index}"
        key_file = "${cluster}"
        mesh_listen = "127.0.0.1:${app.port + 2}"
        seeds = ${JSON.stringify(apps.map(({ port }) => `127.0.0.1:${port + 2}`))}`);
      app.start(["--config", "node.toml", "node", "server.js"]);
    }
    const [first, second] = apps;
    for (const app of apps) await app.serving();
    first.child.kill("SIGHUP");
    await first.until(() => first.output.includes("the configuration was read again"));
    assert.match(await first.page("/socket.io/?EIO=4&transport=polling"), /"pingInterval":7000/);

    const end = traffic(first);
    assert.match((await second.reload("--key-file", worker)).output, /403/);
    await assertReloads(second, "--key-file", admin);
    second.child.kill("SIGTERM");
    await second.exited;
    await end();
    assert.equal(await first.page(), "200 version 0");
  });

  test("a command that cannot serve fails with the reason", async (t) => {
    for (const [command, code, reason] of [
      [["no-such-program"], 1, /cannot run no-such-program/],
      [["node", "-e", "process.exit(7)"], 7, /ended before it served \(exit status: 7\)/],
    ]) {
      const app = await Application.create(t);
      assert.equal(await app.start(command).exited, code);
      assert.match(app.output, reason);
    }
  });

  test("a Flask application with the one line is reloaded", async (t) => {
    const app = await Application.create(t);
    const edit = (version) => app.write("app.py", `
import flask, flask_socketio, starling_worker, time
app = flask.Flask(__name__)
sio = flask_socketio.SocketIO(app, async_mode="threading", ping_interval=7)
app.get("/")(lambda: "version ${version}")
app.post("/say/<text>", endpoint="say")(lambda text: time.sleep(0.2) or text)
sio.on("connect")(lambda auth=None: flask_socketio.emit("hello", ${version}))
starling_worker.use_starling(sio)`);
    edit(1);
    const python = [process.env.WORKER_PYTHON, "-B", "-m", "flask", "run", "--port", app.port];
    await app.start(python, { PYTHONPATH: ["src", ""].map((folder) => inPackage(`../python/${folder}`)).join(delimiter) }).serving();
    assert.match(await app.page("/socket.io/?EIO=4&transport=polling"), /"pingInterval":7000/);
    const [client, end] = [app.client(), traffic(app)];
    await app.until(() => client.seen.hello.includes(1));
    edit(2);
    await assertReloads(app);
    await end();
    assert.equal(await app.page(), "200 version 2");
    await app.until(() => client.seen.hello.includes(2));
  });
});
