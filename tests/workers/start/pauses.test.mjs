// A node and its own application wait for each other for as long as the application's heartbeat allows.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { freeze } from "../../support/freeze.mjs";
import { installed } from "../../support/installed.mjs";
import { pause } from "../../support/wait.mjs";
import { Application } from "./harness.mjs";

const SERVERS = {
  node: [process.execPath, "server.cjs", `
const io = require("socket.io")(Number(process.env.PORT), { pingTimeout: 120_000 });
io.on("connection", (socket) => socket.on("pid", (ack) => ack(process.pid)));`],
  python: [process.env.WORKER_PYTHON, "server.py", `
import os, socketio, uvicorn
sio = socketio.AsyncServer(async_mode="asgi", ping_timeout=120)
sio.on("pid", lambda sid: os.getpid())
uvicorn.run(socketio.ASGIApp(sio), port=int(os.environ["PORT"]))`],
};
const PROBES = { STARLING_SERVER__HEALTH_PATH: "/ready", STARLING_SERVER__LIVENESS_PATH: "/live" };
const STARLING = installed();

async function start(t, language, variables = {}) {
  const [app, [program, file, code]] = [await Application.create(t), SERVERS[language]];
  app.write(file, code);
  app.spawn([STARLING, "start", "--", program, file], { PORT: app.port, ...PROBES, ...variables });
  const client = app.client({ transports: ["websocket"] });
  await app.until(() => client.connected);
  return { app, client, pid: await client.emitWithAck("pid") };
}

async function frozen(pid, during) {
  freeze(pid);
  await during().finally(() => process.kill(pid, "SIGCONT"));
}

describe("pauses", { concurrency: true }, () => {
  for (const language of Object.keys(SERVERS)) {
    test(`a ${language} application and its node outlast each other's pauses, and only readiness fails`, async (t) => {
      const { app, client, pid } = await start(t, language);
      await frozen(pid, async () => {
        await pause(33_000);
        assert.match(await app.page("/ready"), /^503/);
        assert.match(await app.page("/live"), /^200 .*shard-0/);
      });
      assert.equal(await client.emitWithAck("pid"), pid);
      await frozen(app.child.pid, () => pause(13_000));
      assert.equal(await client.emitWithAck("pid"), pid);
      assert.deepEqual(client.seen.disconnect, []);
    });
  }

  test("workers.timeout overrides the heartbeat", async (t) => {
    const { app, client, pid } = await start(t, "node", { STARLING_WORKERS__TIMEOUT: "7s" });
    await frozen(pid, () => app.until(() => client.seen.disconnect.length > 0 && app.output.includes("sent nothing for 7s")));
  });
});
