// How clients return after a restart or a crash. The times are lower bounds, which a slow machine cannot break.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { Application } from "../start/harness.mjs";
import { crowd, metric, serve } from "./service.mjs";

/** Blocks the start while the file `hold` has content. */
const HOLD = `while (fs.existsSync("hold") && fs.statSync("hold").size) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10);`;
const STAMP = `io.on("connection", (socket) => socket.emit("said", Date.now()));`;

/** Ends the processes with `end`, and lets new ones start once all clients wait. */
async function outage(app, clients, end) {
  app.write("hold", "yes");
  const ended = end();
  await app.until(async () => (await metric(app, "worker_handshakes_waiting")) === clients.length);
  app.write("hold", "");
  await ended;
  await app.until(() => clients.every(({ seen }) => seen.said.length === 2));
}

describe("returning clients", { concurrency: 2 }, () => {
  test("beyond workers.connect_rate they wait, are shown, and retry after a 503", async (t) => {
    const app = await Application.create(t);
    await serve(app, STAMP, { variables: { STARLING_WORKERS__CONNECT_RATE: 5 } });
    const start = Date.now();
    const clients = Array.from({ length: 70 }, (_, n) => app.client({ transports: [n % 2 ? "polling" : "websocket"] }));
    const activity = async () => (await fetch(`${app.admin[1]}/api/activity`)).json();
    await app.until(async () => (await activity()).points.some(({ waiting }) => waiting > 10));
    await app.until(() => clients.every(({ seen }) => seen.said.length === 1));
    const times = clients.map(({ seen }) => seen.said[0] - start).sort((a, b) => a - b);
    times.forEach((time, n) => assert.ok(time >= (n - 2) * 200, `client ${n} after ${time} ms`));
    assert.ok((await metric(app, "worker_handshakes_deferred_total")) > 0);
    assert.equal(await metric(app, "worker_handshakes_waiting"), 0);
  });

  test("after a crash, held handshakes reach the application over seconds", async (t) => {
    const app = await Application.create(t);
    await serve(app, HOLD + STAMP);
    const clients = await crowd(app, 100);
    await app.until(() => clients.every(({ seen }) => seen.said.length === 1));
    await outage(app, clients, () => process.kill(clients[0].seen.hello[0], "SIGKILL"));
    const times = clients.map(({ seen }) => seen.said[1]);
    assert.ok(Math.max(...times) - Math.min(...times) > 1000, `${times}`);
  });

  test("no handshake of a crowd enters before a stock client's first retry", async (t) => {
    const app = await Application.create(t);
    await serve(app, `log(process.pid); ${HOLD}${STAMP}`);
    await app.until(() => app.log.length === 1);
    app.write("hold", "yes");
    process.kill(Number(app.log[0]), "SIGKILL");
    await app.until(() => app.log.length === 2);
    const start = Date.now();
    const clients = Array.from({ length: 25 }, () => app.client({ transports: ["websocket"] }));
    await app.until(async () => (await metric(app, "worker_handshakes_waiting")) === clients.length);
    app.write("hold", "");
    await app.until(() => clients.every(({ seen }) => seen.said.length === 1));
    const first = Math.min(...clients.map(({ seen }) => seen.said[0])) - start;
    assert.ok(first >= 1000, `the first entered after ${first} ms`);
  });

  const ENDINGS = { crash: (_, pid) => process.kill(pid, "SIGKILL"), restart: (app) => app.deploy("restart") };
  for (const [name, end] of Object.entries(ENDINGS)) {
    test(`in a ${name}, no client stays connected to the process that has ended`, async (t) => {
      const app = await Application.create(t);
      // One shard closes all connections before it reads from any again.
      await serve(app, "", { variables: { STARLING_SERVER__SHARDS: 1 } });
      const clients = await crowd(app, 600, { reconnection: false });
      await app.until(() => clients[0].seen.hello.length === 1);
      const firstClosed = Promise.any(clients.map((client) => new Promise((done) => client.on("disconnect", done))));
      const ended = end(app, clients[0].seen.hello[0]);
      await firstClosed;
      for (const client of clients.filter((_, n) => n % 30 === 0)) client.emit("late");
      await app.until(() => clients.every(({ connected }) => !connected));
      assert.equal(await metric(app, 'worker_dropped_total{reason="packet"}'), 0);
      await ended;
    });
  }

  test("after a restart, they wait briefly for the second process", async (t) => {
    const app = await Application.create(t);
    const lag = "Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 300 * process.env.NODE_APP_INSTANCE);";
    const note = `if (process.env.NODE_APP_INSTANCE === "0") log(Date.now());`;
    await serve(app, HOLD + lag + note + STAMP, { words: ["start", "--workers", "2"] });
    await app.serving(2);
    const clients = await crowd(app, 12);
    await outage(app, clients, () => app.deploy("restart"));
    const processes = new Set(clients.map(({ seen }) => seen.hello[1])).size;
    const waited = Math.min(...clients.map(({ seen }) => seen.said[1])) - Number(app.log.at(-1));
    assert.ok(processes === 2 || waited > 1000, `one process got all clients after ${waited} ms`);
  });

  test("a deploy with many refusals names workers.connect_rate", async (t) => {
    const app = await Application.create(t);
    const pool = `let free = fs.existsSync("small") ? 5 : 99; io.use((_, next) => next(free-- > 0 ? undefined : new Error("busy")));`;
    await serve(app, pool);
    await crowd(app, 18);
    assert.doesNotMatch(await app.deploy("restart"), /connect_rate/);
    app.write("small", "");
    assert.match(await app.deploy("restart"), /refused 13 clients.* set workers\.connect_rate/);
  });
});
