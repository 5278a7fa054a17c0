// One public address, such as a proxy's, has most of the connections of an instance whose container is nearly full.

import assert from "node:assert/strict";
import http from "node:http";
import { test } from "node:test";
import { Container } from "../../support/container.mjs";
import { addAddresses, isolate } from "../../support/machines.mjs";
import { Application } from "../start/harness.mjs";
import { page } from "../start/service.mjs";
import { floodOfPolls } from "./polls.mjs";
import { crowd, flood, KEEPS_ALIVE, metric, serve, WEBSOCKET_REQUEST } from "./service.mjs";

const [PROXY, OTHER] = ["203.0.113.7", "203.0.113.8"];
await isolate();
await addAddresses(PROXY, OTHER);

const MEGABYTES = 256;
const CODE = `
${KEEPS_ALIVE}
const cache = [];
io.on("connection", (socket) => socket.on("ask", (ack) => ack("reply")));
app.get("/grow", (_, response) => response.send(String(cache.push(Buffer.alloc(2 ** 20, 1)))));
app.get("/order", (_, response) => setTimeout(() => response.send("served"), 300));`;

async function contained(t) {
  const [app, container] = [await Application.create(), new Container(MEGABYTES)];
  t.after(() => app.kill().then(() => container.remove()));
  await serve(app, CODE, { launcher: container.launcher });
  const fill = async (share) => {
    while (container.used() < share * MEGABYTES * 2 ** 20) await app.page("/grow");
  };
  return { app, container, fill };
}

/** The status of a new session's handshake. */
const handshake = async (app, from) => (await flood(app, { count: 1, from, request: WEBSOCKET_REQUEST }))[0].destroy().status;

test("near the memory limit, the address with most connections gets no new session, but keeps its polling clients and requests", async (t) => {
  const { app, fill } = await contained(t);
  const agent = new http.Agent({ localAddress: PROXY, keepAlive: true, maxFreeSockets: 20 });
  const clients = await crowd(app, 300, { agent, transports: ["polling"] });
  await fill(0.87);
  await app.until(async () => (await handshake(app, PROXY)) === 503);

  const orders = await Promise.all(Array.from({ length: 20 }, () => page(app.port, { path: "/order", localAddress: PROXY })));
  assert.deepEqual([...new Set(orders)], ["served"]);
  for (const client of clients) {
    assert.deepEqual(client.seen.disconnect, []);
    assert.equal(await client.timeout(60_000).emitWithAck("ask"), "reply");
  }
  assert.equal(await handshake(app, OTHER), 101);
});

test("the node closes the long polls of a flooding address before they use up the memory", async (t) => {
  const { app, container, fill } = await contained(t);
  const [visitor] = await crowd(app, 1, { agent: new http.Agent({ localAddress: OTHER }), transports: ["polling"] });
  await fill(0.7);
  await floodOfPolls(app, { count: 3000, from: PROXY, sessionsPerWave: 3000 });
  await app.until(async () => container.kills() > 0 || (await metric(app, "http_connections_shed_total")) > 0);
  assert.equal(await handshake(app, OTHER), 101);
  assert.equal(await visitor.timeout(60_000).emitWithAck("ask"), "reply");
  assert.deepEqual([visitor.seen.disconnect, container.kills()], [[], 0]);
});
