// The guide's recipe for `docker compose --scale`. Test machines stand in for the containers, and a folder for the volume.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { io } from "socket.io-client";
import { parse } from "yaml";
import { installed } from "../support/installed.mjs";
import { isolate, Machine, setRecords } from "../support/machines.mjs";
import { shown } from "../support/page.mjs";
import { freshFolder } from "../support/scratch.mjs";
import { until } from "../support/wait.mjs";

const WAIT_MS = 120_000;
const cwd = fileURLToPath(new URL("../instances", import.meta.url));

await isolate();

test("scaled containers of an unedited application share their rooms", { timeout: 2 * WAIT_MS }, async (t) => {
  const recipe = shown("how-to/compose.md", "compose.yaml")
    .replaceAll("/opt/starling", freshFolder())
    .replace("server.js", "server.mjs")
    .replace(/\$\{STARLING_SECRET.*\}/, randomBytes(32).toString("hex"));
  const { chat, starling } = parse(recipe).services;
  const [program, copier] = [installed(), await Machine.create()];
  const containers = [];
  const clients = [];
  t.after(() => {
    for (const client of clients) client.close();
    return Promise.all(containers.map((container) => container.remove()));
  });

  while (containers.length < 2) {
    // Each `docker compose up` copies again, while the earlier containers run the program.
    const copied = await copier.run([program, ...starling.command]);
    assert.equal(copied.code, 0, copied.output);
    const container = await Machine.create(randomBytes(6).toString("hex"));
    containers.push(container);
    await setRecords("chat", containers.map(({ address }) => address));
    const started = container.start([...chat.entrypoint, ...chat.command], { cwd, env: chat.environment });
    const client = io(`http://${container.address}:8080`, { auth: { rooms: ["lobby"] }, reconnectionDelay: 100, reconnectionDelayMax: 100 });
    clients.push(client);
    await until(() => client.connected, WAIT_MS, () => `a connection to:\n${started.output}`);
    await client.emitWithAck("request", null, "reply", 0);
  }

  for (const [n, container] of containers.entries()) {
    const received = Promise.all(clients.map((client) => once(client, "event")));
    await fetch(`http://${container.address}:8080/lobby/${n}`, { method: "POST" });
    assert.deepEqual(await received, Array(clients.length).fill(["page", n]));
  }
  const status = () => containers[0].run([chat.entrypoint[0], "status"], { cwd });
  await until(async () => (await status()).code === 0, WAIT_MS, () => "a healthy status");
});
