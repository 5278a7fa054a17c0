// The Java and Android client ignores a close frame, so a node ends the stream instead, and reads on.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { test } from "node:test";
import { WebSocket } from "ws";
import { issue } from "../../support/certificates.mjs";
import { freePort } from "../../support/ports.mjs";
import { Application } from "./harness.mjs";
import { edit, linked, restart, service, start } from "./service.mjs";

const OKHTTP = "okhttp/4.12.0";
/** The close code with which `ws` reports a stream that has ended without a close frame. */
const NO_FRAME = 1006;

const CHAT = `
  const server = require("http").createServer();
  process.on("SIGTERM", () => server.close(() => process.exit()));
  require("socket.io")(server, { maxHttpBufferSize: 1000 }).on("connection", (socket) => socket
    .on("last", (name) => log(name))
    .on("download", (bytes) => socket.emit("file", "x".repeat(bytes)) && log("sent"))
    .on("kick", () => socket.conn.close())
    .on("crash", () => process.exit(1)));
  server.listen(PORT);`;

/**
 * Connects a WebSocket, which upgrades a polling session if `pollsAt` is a URL.
 * When the node's stream ends, it emits `last`. For the node, that is an event in flight.
 */
async function connect(app, name, { agent = OKHTTP, url = app.url, pollsAt, ca } = {}) {
  const headers = { "user-agent": agent };
  const opening = pollsAt && (await (await fetch(`${pollsAt}/socket.io/?EIO=4&transport=polling`, { headers })).text());
  const session = opening ? `&sid=${JSON.parse(opening.slice(1)).sid}` : "";
  const socket = new WebSocket(`${url}/socket.io/?EIO=4&transport=websocket${session}`, { headers, ca });
  const client = { socket, packets: [], emit: (...event) => socket.send(`42${JSON.stringify(event)}`) };
  socket.on("upgrade", (response) => response.socket.prependListener("end", () => client.emit("last", name)));
  socket.on("open", () => socket.send(session ? "2probe" : "40")).on("close", (code) => (client.code = code));
  socket.on("message", (bytes) => {
    client.packets.push(String(bytes));
    for (const reply of { "2": ["3"], "3probe": ["5", "40"] }[bytes] ?? []) socket.send(reply);
  });
  await app.until(() => client.packets.some((packet) => packet.startsWith("40")));
  return client;
}

async function closeCodes(app, ...clients) {
  await app.until(() => clients.every(({ code }) => code));
  return clients.map(({ code }) => code);
}

const handled = (app, ...names) => app.until(() => names.every((name) => app.log.includes(name)));

test("a restart and a stop end the stream of OkHttp, and its last event arrives", async (t) => {
  const app = await service(t, CHAT);
  await linked(app);
  for (const [step, end] of Object.entries({ restart: () => restart(app), stop: () => app.stop() })) {
    const clients = await Promise.all([
      connect(app, `${step} direct`),
      connect(app, `${step} upgraded`, { pollsAt: app.url, agent: "Chat/2.1 OkHttp/5.0" }),
      connect(app, "browser", { agent: "Mozilla/5.0 (Linux; Android 14)" }),
    ]);
    await end();
    assert.deepEqual(await closeCodes(app, ...clients), [NO_FRAME, NO_FRAME, 1001]);
    await handled(app, `${step} direct`, `${step} upgraded`);
  }
});

test("OkHttp gets a close frame only for bad input, and in reply to its own", async (t) => {
  const app = await service(t, CHAT);
  await linked(app);
  const [kicked, oversized, leaving, crashed] = await Promise.all([1, 2, 3, 4].map((name) => connect(app, name)));
  kicked.emit("kick");
  oversized.emit("x".repeat(2000));
  leaving.socket.close(1000);
  assert.deepEqual(await closeCodes(app, kicked, oversized, leaving), [NO_FRAME, 1009, 1000]);
  crashed.emit("crash");
  assert.deepEqual(await closeCodes(app, crashed), [NO_FRAME]);
});

test("with TLS, the stream ends after the backlog of a slow client", async (t) => {
  const { cert, certFile, keyFile } = issue("127.0.0.1");
  const address = `127.0.0.1:${await freePort()}`;
  const tls = { STARLING_SERVER__LISTEN: address, STARLING_SERVER__TLS__CERT: certFile, STARLING_SERVER__TLS__KEY: keyFile };
  const app = await service(t, CHAT, [], tls);
  await linked(app);
  const options = { url: `https://${address}`, ca: cert };
  const [slow, fast] = [await connect(app, "slow", options), await connect(app, "fast", options)];
  slow.socket.pause();
  slow.emit("download", 900_000);
  await handled(app, "sent");
  fast.socket.on("close", () => slow.socket.resume());
  await restart(app);
  assert.deepEqual(await closeCodes(app, slow, fast), [NO_FRAME, NO_FRAME]);
  assert.ok(slow.packets.some(({ length }) => length > 900_000));
  await handled(app, "slow", "fast");
});

test("a forwarded WebSocket ends in the same way, whichever of its two instances stops", async (t) => {
  const apps = [await Application.create(t), await Application.create(t)];
  const meshOf = ({ port }) => `127.0.0.1:${port + 10}`;
  const cluster = { STARLING_CLUSTER: apps.map(meshOf).join(), STARLING_SECRET: randomBytes(32).toString("hex") };
  for (const app of apps) {
    edit(app, CHAT);
    start(app, [], { ...cluster, STARLING_CLUSTER__MESH_LISTEN: meshOf(app), STARLING_CLUSTER__MOVE_SESSIONS: "never" });
  }
  await Promise.all(apps.map((app) => linked(app)));
  const [stopping, staying] = apps;
  const relayed = await connect(stopping, "relayed", { pollsAt: staying.url });
  const owned = await connect(staying, "owned", { pollsAt: stopping.url });
  await stopping.stop();
  assert.deepEqual(await closeCodes(staying, relayed, owned), [NO_FRAME, NO_FRAME]);
  await Promise.all([handled(staying, "relayed"), handled(stopping, "owned")]);
});
