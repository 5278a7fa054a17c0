// A deploy ends with what it has done to the clients.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Application, server } from "../start/harness.mjs";

test("restart counts the clients, their refusals and the failed requests, and the trace names it", async (t) => {
  const app = await Application.create(t);
  app.write("server.js", server());
  await app.start(["--", "node", "server.js"]).serving();
  const clients = ["ann", "bob", "eve"].map((name) => app.client({ auth: { name }, transports: ["websocket"] }));
  await app.until(() => clients.every(({ connected }) => connected));
  const { id } = clients[0];
  clients[0].once("disconnect", () => app.page("/broken"));
  app.write("server.js", server(`
    app.get("/broken", (_, response) => response.sendStatus(500));
    io.use((socket, next) => next(socket.handshake.auth.name === "eve" ? new Error("banned") : undefined));`));
  assert.match(await app.deploy("restart"), /clients: 3 before, 2 after; 0 recovered, 1 refused; failed requests: 1\n/);
  assert.match((await app.command(["trace", ...app.admin, "--socket", id])).output, /close +by the application: a deploy/);
});

test("the summary waits for a client that a slow middleware has not admitted yet", async (t) => {
  const app = await Application.create(t);
  app.write("server.js", server());
  await app.start(["--", "node", "server.js"]).serving();
  const client = app.client({ transports: ["websocket"] });
  await app.until(() => client.connected);
  app.write("server.js", server("io.use((_, next) => setTimeout(next, 4000));"));
  assert.match(await app.deploy("restart"), /clients: 1 before, 1 after/);
});

for (const [flag, figure] of [["--recover", "recovered"], ["--resume", "resumed"]]) {
  test(`reload counts the clients that are ${figure}`, async (t) => {
    const app = await Application.create(t);
    app.write("server.js", server());
    await app.start([flag, "--", "node", "server.js"]).serving();
    const client = app.client({ transports: ["websocket"] });
    await app.until(() => client.seen.hello.length > 0);
    const { summary } = JSON.parse(await app.deploy("reload", ["--json"]));
    assert.deepEqual([summary.settled, summary.clients_after, summary[figure]], [true, 1, 1]);
  });
}
