// An instance of `starling start` in a small container.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Container } from "../../support/container.mjs";
import { Application } from "../start/harness.mjs";
import { crowd, metric, serve } from "./service.mjs";

const MIB = 2 ** 20;
const CODE = `
const cache = [];
io.on("connection", (socket) => socket.join(["a", "b"]));
app.get("/grow", (_, response) => response.send(String(cache.push(Buffer.alloc(2 ** 21, 1)))));
app.get("/send/:rooms/:count/:bytes", ({ params: { rooms, count, bytes } }, response) => {
  for (let n = 0; n < count; n++) io.to(rooms.replace("N", n).split(",")).emit("said", String(n).padEnd(bytes, "abcdefg"));
  io.fetchSockets().then(() => response.end());
});`;

async function contained(t, flags, variables) {
  const [app, container] = [await Application.create(), new Container(160)];
  t.after(() => app.kill().then(() => container.remove()));
  await serve(app, CODE, { words: ["start", ...flags], variables, launcher: container.launcher });
  return { app, container };
}

test("sessions with tokens of their own share the bodies of broadcasts", async (t) => {
  const { app } = await contained(t, ["--recover"]);
  const clients = await crowd(app, 20);
  await app.until(() => clients.every(({ seen }) => seen.hello.length === 1));
  const lines = clients.map((client) => client.io.engine.transport.ws);
  lines.forEach((line) => line.pause());
  const expected = [];
  for (const [rooms, count, bytes] of [["a", 1, 1e6], ["a,b", 1, 1e6], ["a", 125, 8000], ["a,b", 125, 8000]]) {
    const before = await metric(app, "heap_allocated_bytes");
    await app.page(`/send/${rooms}/${count}/${bytes}`);
    expected.push(...Array.from({ length: count }, (_, n) => String(n).padEnd(bytes, "abcdefg")));
    await app.until(async () => (await metric(app, "deliveries_total")) >= expected.length * clients.length);
    const growth = (await metric(app, "heap_allocated_bytes")) - before;
    assert.ok(growth < 10 * MIB, `${count} events to ${rooms} took ${growth} bytes`);
  }
  lines.forEach((line) => line.resume());
  await app.until(() => clients.every(({ seen }) => seen.said.length === expected.length));
  for (const { seen } of clients) assert.ok(seen.said.every((text, n) => text === expected[n]) && seen.disconnect.length === 0);
});

test("journal and history yield to the application's memory, and a session still recovers", async (t) => {
  const { app, container } = await contained(t, ["--recover"], { STARLING_WORKERS__HISTORY: "chat:*", STARLING_STORE__KIND: "memory" });
  const evicted = (kind) => metric(app, `memory_evicted_bytes_total{kind="${kind}"}`);
  while (container.used() < 90 * MIB) await app.page("/grow");
  for (let round = 0; round < 60; round++) {
    assert.equal(await app.page(`/send/chat:${round}-N/20/50000`), "200 ");
    await app.until(async () => (await metric(app, "store_queue_bytes")) === 0);
  }
  for (const kind of ["journal", "cache", "history"]) await app.until(async () => (await evicted(kind)) > 0);
  await app.until(async () => (await metric(app, "history_bytes")) + (await metric(app, "worker_journal_bytes")) < 24 * MIB);

  const [client] = await crowd(app, 1, { reconnection: false });
  await app.until(() => client.seen.hello.length === 1);
  client.io.engine.close();
  await app.until(() => client.disconnected);
  await app.page("/send/a/1/1");
  client.connect();
  await app.until(() => client.seen.said.length === 1);
  assert.deepEqual([client.recovered, container.kills()], [true, 0]);
});
