// How `starling start` stops a process, and what it reports to its host.

import assert from "node:assert/strict";
import { connect } from "node:net";
import { describe, test } from "node:test";
import { Application, inPackage, server } from "../start/harness.mjs";
import { clusterOf } from "../start/service.mjs";

const isRefused = (port) =>
  new Promise((resolve) => {
    const socket = connect(port, "127.0.0.1", () => resolve(!socket.destroy()));
    socket.on("error", ({ code }) => resolve(code === "ECONNREFUSED"));
  });

/**
 * Starts a server whose shutdown waits for two HTTP responses that never end: a stream and a long poll. `broken`
 * resolves when both requests have failed.
 */
async function withEndlessResponses(t, signal) {
  const app = await Application.create(t);
  app.write("server.js", server(`
    void require("starling-worker").useStarling(io);
    app.get("/stream", (_, response) => process.on("SIGTERM", () => response.write("last")) && response.write("first "));
    app.get("/poll", () => log("polled"));
    io.on("connection", (socket) => socket.on("disconnect", () => log("left")));
    process.on("SIGTERM", () => http.close(() => process.exit(log("saved"))) && log("signal"));`));
  await app.start(["node", "server.js"]).serving();
  const [client, stream, chunks] = [app.client({ transports: ["websocket"] }), await fetch(`${app.url}/stream`, { signal }), []];
  const poll = app.page("/poll", { signal }).then((page) => Promise.reject(new Error(page)));
  const requests = [poll, stream.body.pipeTo(new WritableStream({ write: (chunk) => void chunks.push(chunk) }))];
  const broken = Promise.all(requests.map((request) => assert.rejects(request, /Error: 502 |AbortError|TypeError/)));
  await app.until(() => client.connected && app.log.length === 1);
  return { app, streamed: () => String(Buffer.concat(chunks)), broken };
}

/** Some seconds after its signal, it notifies each client, and disconnects it after its reply. */
const PACED = `
  process.on("SIGTERM", async () => {
    await new Promise((resolve) => setTimeout(resolve, 2500));
    for (const socket of [...io.sockets.sockets.values()]) {
      log(await socket.emitWithAck("closing"));
      socket.disconnect();
    }
    setTimeout(process.exit, 100);
  });`;

const PACED_PYTHON = `
import asyncio, os, signal, socketio
from aiohttp import web

sio, app, stop = socketio.AsyncServer(), web.Application(), asyncio.Event()
sio.attach(app)
sio.on("connect", lambda *_: True)

async def main():
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    await (runner := web.AppRunner(app)).setup()
    await web.TCPSite(runner, "127.0.0.1", int(os.environ["PORT"])).start()
    await stop.wait()
    await asyncio.sleep(2.5)
    for sid, _ in [*sio.manager.get_participants("/", None)]:
        print(">", await sio.call("closing", to=sid), flush=True)
        await sio.disconnect(sid)

asyncio.run(main())`;

/** Its signal handler blocks until the client has sent an event, and then ends the process. */
const EXITING = server(`
  io.on("connection", (socket) => socket.on("draft", (bytes) => log(bytes)));
  process.once("SIGTERM", () => {
    log("signal");
    while (!fs.existsSync("sent"));
    process.kill(process.pid, "SIGTERM");
  });`);

const EXITING_PYTHON = `
from gevent import monkey
monkey.patch_all()
import os, signal, sys, flask, flask_socketio

def stop(*_):
    print("> signal", flush=True)
    while not os.path.exists("sent"):
        pass
    sys.exit()

app = flask.Flask(__name__)
sio = flask_socketio.SocketIO(app, async_mode="gevent")
sio.on_event("draft", lambda data: print(">", data.decode(), flush=True))
signal.signal(signal.SIGTERM, stop)
sio.run(app, "127.0.0.1", int(os.environ["PORT"]))`;

const NODE = ["node", "server.js"];
const PYTHON = [process.env.WORKER_PYTHON, "server.py"];
const PYTHONPATH = [inPackage("../python/src"), inPackage("../python")].join(":");

describe("stopping under starling start", { concurrency: 3 }, () => {
  for (const [name, words, source, variables] of [
    ["after useStarling", NODE, `void require("starling-worker").useStarling(io);`, () => ({})],
    ["beside another process", ["--workers", "2", "--adapter", "replace", ...NODE], "", () => ({})],
    ["in a cluster", NODE, "", clusterOf],
    ["of Python in a cluster", PYTHON, "", clusterOf],
  ]) {
    test(`a signal handler ${name} closes its clients at its own pace, and they reconnect`, async (t) => {
      const app = await Application.create(t);
      app.write("server.js", server(source + PACED));
      app.write("server.py", PACED_PYTHON);
      await app.start(words, { ...variables(app), PYTHONPATH }).serving();
      const client = app.client().on("closing", (reply) => reply("saved"));
      for (const [round, stop] of [() => app.deploy("restart"), () => app.stop()].entries()) {
        await app.until(() => client.connected);
        await stop();
        await app.until(() => client.seen.disconnect.length > round);
      }
      assert.deepEqual([app.log, client.active], [["saved", "saved"], true]);
    });
  }

  for (const [name, flags, variables, source] of [
    ["with route_by", [], { STARLING_WORKERS__ROUTE_BY: "query:game" }, ""],
    ["with --resume", ["--resume"], {}, ""],
    ["if only signal-exit listens", [], {}, `globalThis[Symbol.for("signal-exit emitter")] = { count: 1 };`],
  ]) {
    test(`the clients of a cluster's instance leave before the signal ${name}`, async (t) => {
      const app = await Application.create(t);
      app.write("server.js", server(`${source}
        io.on("connection", (socket) => socket.on("disconnect", () => log("left")));
        process.on("SIGTERM", () => process.exit(log("signal")));`));
      await app.start([...flags, ...NODE], { ...clusterOf(app), ...variables }).serving();
      const client = app.client({ query: { game: "chess" } });
      await app.until(() => client.connected);
      await app.stop();
      assert.deepEqual(app.log, ["left", "signal"]);
    });
  }

  for (const [name, words] of [["Node.js", NODE], ["Python", PYTHON]]) {
    test(`with --recover the successor handles an event that an exiting ${name} process has left`, async (t) => {
      const app = await Application.create(t);
      app.write("server.js", EXITING);
      app.write("server.py", EXITING_PYTHON);
      await app.start(["--recover", ...words], { PYTHONPATH }).serving();
      const client = app.client();
      await app.until(() => client.connected && client.io.engine.transport.name === "websocket");
      const restarted = app.deploy("restart");
      await app.until(() => app.log.includes("signal"));
      client.emit("draft", Buffer.from("last"));
      await app.until(() => client.io.engine.writeBuffer.length === 0);
      app.write("sent", "");
      await restarted;
      await app.until(() => app.log.length > 1);
      assert.deepEqual([app.log, client.recovered], [["signal", "last"], true]);
    });
  }

  test("a plain process finishes its handlers, gets its signal with its sockets, and loses them when its server closes", async (t) => {
    const app = await Application.create(t);
    app.write("server.js", server(`
      io.on("connection", (socket) => socket.on("disconnect", () => log("left")).on("work", async (begun) => {
        begun();
        await new Promise((resolve) => setTimeout(resolve, 1000));
        log("worked");
      }));
      process.on("SIGTERM", () => {
        log("signal " + io.sockets.sockets.size);
        http.close(() => process.exit(log("closed")));
        io.emit("said", "bye");
      });`));
    await app.start(["node", "server.js"]).serving();
    const clients = ["polling", "websocket"].map((transport) => app.client({ transports: [transport] }));
    for (const [round, stop] of [() => app.deploy("restart"), () => app.deploy("reload"), () => app.stop()].entries()) {
      await app.until(() => clients.every(({ seen }) => seen.hello.length > round));
      await clients[1].emitWithAck("work");
      await stop();
      await app.until(() => app.log.length >= 5 * (round + 1) && clients.every(({ seen }) => seen.said.length === round + 1));
      assert.deepEqual(app.log.slice(5 * round), ["worked", "signal 2", "left", "left", "closed"]);
    }
  });

  test("with --recover a process gets SIGTERM before its sockets disconnect, and its clients recover its last changes", async (t) => {
    const app = await Application.create(t);
    app.write("server.js", server(`
      io.on("connection", (socket) => {
        if (socket.recovered) log("recovered " + socket.data.move);
        socket.on("disconnect", () => log("left")).on("play", async (begun) => {
          begun();
          await new Promise((resolve) => setTimeout(resolve, 1000));
          socket.data.move = "e4";
        });
      });
      process.on("SIGTERM", () => process.exit(log("signal " + io.sockets.sockets.size)));`));
    await app.start(["--recover", "node", "server.js"]).serving();
    await app.client().emitWithAck("play");
    await app.deploy("restart");
    await app.until(() => app.log.length === 2);
    assert.deepEqual(app.log, ["signal 1", "recovered e4"]);
  });

  test("the generations of a plain process reach only their own clients", async (t) => {
    const app = await Application.create(t);
    app.write("server.js", server(`
      setInterval(() => io.emit("said", process.pid), 20);
      process.on("SIGTERM", () => http.close() && setInterval(() => {
        if (!fs.existsSync("moved")) return;
        io.emit("said", process.pid);
        io.disconnectSockets();
        process.exit();
      }, 20));`));
    await app.start(["node", "server.js"]).serving();
    const [client, foreign] = [app.client(), []];
    client.on("said", (pid) => pid === client.seen.hello.at(-1) || foreign.push(pid));
    await app.until(() => client.seen.said.length > 0);
    await Promise.all([app.deploy("reload"), app.until(() => client.seen.hello.length === 2).then(() => app.write("moved", ""))]);
    const count = client.seen.said.length;
    await app.until(() => client.seen.said.length > count + 3);
    assert.deepEqual([foreign, client.seen.disconnect], [[], ["transport close"]]);
  });

  test("a stop closes the port, and keeps relaying a stream after the signal until its visitor leaves", async (t) => {
    const visitors = new AbortController();
    const { app, streamed, broken } = await withEndlessResponses(t, visitors.signal);
    const stopped = app.stop();
    await app.until(() => app.log.includes("left") && streamed() === "first last");
    await app.until(() => isRefused(app.port));
    assert.deepEqual(app.log, ["polled", "signal", "left"]);
    visitors.abort();
    await Promise.all([stopped, broken]);
    assert.equal(app.log.at(-1), "saved");
  });

  test("a restart keeps relaying a stream after the signal, and then closes the requests that delay the server's exit", async (t) => {
    const { app, streamed, broken } = await withEndlessResponses(t);
    await Promise.all([app.deploy("restart"), broken]);
    assert.deepEqual([streamed(), app.log], ["first last", ["polled", "signal", "left", "saved"]]);
  });

  test("the probes show a hang and a crash loop, and a reload does not wait for a hung process", async (t) => {
    const app = await Application.create(t);
    app.write("server.js", server(`
      if (fs.existsSync("broken")) process.exit(1);
      process.on("SIGTERM", () => process.exit());
      app.get("/hang", (_, response) => response.end(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0)));
      app.get("/crash", (_, response) => response.end(() => process.exit(1)));`));
    await app.start(["node", "server.js"], { STARLING_SERVER__HEALTH_PATH: "/up" }).serving();
    const probeReplies = (status) => app.until(async () => (await app.page("/up")).startsWith(status));
    const status = async () => (await app.command(["status", ...app.admin])).output;
    await app.page("/hang");
    await probeReplies(503);
    assert.match(await status(), /DEGRADED.*does not respond/);
    await app.deploy("reload");
    await probeReplies(200);
    assert.match(app.output, /does not respond; killing it/);
    assert.doesNotMatch(app.output, /no longer waiting/);
    app.write("broken", "");
    await app.page("/crash");
    await probeReplies(503);
    await app.until(async () => /DEGRADED.*keeps crashing/.test(await status()));
  });

  test("a node stays ready while another process serves", async (t) => {
    const app = await Application.create(t);
    app.write("server.js", server(`if (process.env.NODE_APP_INSTANCE === "1") return setInterval(() => {}, 1000);`));
    await app.start(["--workers", "2", "node", "server.js"], { STARLING_SERVER__HEALTH_PATH: "/up" }).serving();
    await app.until(async () => /^200 .*"application","ok":false/.test(await app.page("/up")));
    assert.equal((await app.command(["status", ...app.admin])).code, 4);
  });

  test("under nohup a hang-up stops nothing, and each generation reads the standard input", async (t) => {
    const app = await Application.create(t);
    app.write("server.js", server(`require("readline").createInterface(process.stdin).on("line", log);`));
    await app.start(["node", "server.js"], {}, { launcher: ["nohup"] }).serving();
    app.child.kill("SIGHUP");
    app.child.stdin.write("one\n");
    await app.until(() => app.log.includes("one"));
    await app.deploy("restart");
    app.child.stdin.write("two\n");
    await app.until(() => app.log.includes("two"));
  });

  test("a line that is typed into the terminal reaches the process", async (t) => {
    const app = await Application.create(t);
    app.write("server.js", server(`require("readline").createInterface(process.stdin).on("line", log);`));
    const launcher = [process.env.WORKER_PYTHON, "-c", "import pty, sys; pty.spawn(sys.argv[1:])"];
    await app.start(["node", "server.js"], {}, { launcher }).serving();
    await app.deploy("reload");
    app.child.stdin.write("typed\n");
    await app.until(() => app.log.includes("typed"));
  });
});
