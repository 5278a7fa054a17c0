// How an instance serves HTTP requests between its stop signal and its exit.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { Application, inPackage, server } from "../start/harness.mjs";
import { clusterOf, page } from "../start/service.mjs";

/** Closes its server when the file `close` exists, and exits when the file `exit` does. */
const LAME_DUCK = server(`
  const when = (file, act) => (fs.existsSync(file) ? act() : setTimeout(when, 10, file, act));
  process.once("SIGTERM", () => {
    log("signal");
    when("close", () => io.close(() => log("closed")));
    when("exit", () => process.exit());
  });`);

const UVICORN = `
import asyncio, os, socketio, uvicorn

async def page(scope, receive, send):
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": b"page"})

async def stop():
    os.write(1, b"> closed\\n")
    while not os.path.exists("exit"):
        await asyncio.sleep(0.01)

class Server(uvicorn.Server):
    def handle_exit(self, *signal):
        os.write(1, b"> signal\\n")
        super().handle_exit(*signal)

    # Is true once, which ends the lame duck period.
    force_exit = property(lambda _: os.path.exists("close") and not os.remove("close"), lambda *_: None)

app = socketio.ASGIApp(socketio.AsyncServer(async_mode="asgi"), page, on_shutdown=stop)
Server(uvicorn.Config(app, port=int(os.environ["PORT"]), timeout_lame_duck=80)).run()`;

const PYTHONPATH = [inPackage("../python/src"), inPackage("../python")].join(":");
const NODE = ["node", "server.js"];

describe("HTTP requests during a stop", { concurrency: 3 }, () => {
  for (const [name, words, variables] of [
    ["a plain process", NODE, () => ({})],
    ["an instance of a cluster", ["--recover", ...NODE], clusterOf],
    ["Uvicorn with a lame duck period", [process.env.WORKER_PYTHON, "server.py"], clusterOf],
  ]) {
    test(`${name} serves HTTP requests after SIGTERM, until the application closes its server`, async (t) => {
      const app = await Application.create(t);
      app.write("server.js", LAME_DUCK);
      app.write("server.py", UVICORN);
      await app.start(words, { ...variables(app), PYTHONPATH }).serving();
      const client = app.client();
      await app.until(() => client.connected);
      const results = new Set();
      app.child.kill("SIGTERM");
      await app.until(async () => results.add(await page(app.port)) && app.log.includes("signal"));
      for (let count = 0; count < 20; count++) results.add(await page(app.port));
      assert.deepEqual([...results], ["page"]);
      if (words.includes("node")) assert.ok(client.connected);
      app.write("close", "");
      await app.until(async () => app.log.includes("closed") && (await page(app.port)) === "ECONNREFUSED");
      assert.equal(app.child.exitCode, null);
      app.write("exit", "");
      assert.equal(await app.exited, 0, app.output);
    });
  }

  for (const [name, flags, handler] of [
    ["has no signal handler", [], ""],
    ["closes its worker at the signal", ["--recover"], `process.on("SIGTERM", () => io.close(() => process.exit()));`],
  ]) {
    test(`a process that ${name} finishes its responses after the port has closed`, async (t) => {
      const app = await Application.create(t);
      app.write("server.js", server(`${handler}
        app.get("/slow", (_, response) => {
          log("begun");
          const timer = setInterval(() => fs.existsSync("finish") && response.end("slow") && clearInterval(timer), 10);
        });`));
      await app.start([...flags, ...NODE]).serving();
      const slow = page(app.port, { path: "/slow" });
      await app.until(() => app.log.includes("begun"));
      const stopped = app.stop();
      await app.until(async () => (await page(app.port)) === "ECONNREFUSED");
      app.write("finish", "");
      assert.equal(await slow, "slow");
      await stopped;
    });
  }
});
