// How many default clients Flask-SocketIO serves on Gunicorn's threaded worker, as JSON for `cargo xtask bench`.
//
//   node threads.mjs threads stock|start CLIENTS
//
// docs/benchmarks.md defines the results. It needs root for its private network, and the variables STARLING_BIN and WORKER_PYTHON.

import assert from "node:assert/strict";
import { io } from "socket.io-client";
import { hasWebSocket } from "../../tests/support/load/crowd.mjs";
import { isolate } from "../../tests/support/machines.mjs";
import { pause, until } from "../../tests/support/wait.mjs";
import { pathOf } from "./catalog.mjs";
import { withDeployments } from "./deployment.mjs";

const THREADS = 100;
const GUNICORN = [process.env.WORKER_PYTHON, "-B", "-m", "gunicorn", "--no-control-socket", "-w", "1", "--threads", String(THREADS)];
const ARRIVALS = 200;
const PAGES = 10;
/** How long to wait for the upgrade of one client, for those of all, and for an ack or a page. */
const [UPGRADE_MS, SETTLE_MS, REPLY_MS] = [1000, 5000, 3000];

/** @param {Promise<boolean>[]} attempts */
const successes = async (attempts) => (await Promise.allSettled(attempts)).filter(({ value }) => value).length;

/** @param {string} url */
async function servesPage(url) {
  const response = await fetch(url, { signal: AbortSignal.timeout(REPLY_MS) });
  return (await response.text()) === "page";
}

/**
 * Connects `size` clients. The first `THREADS` connect one at a time, because a handshake needs several threads, and
 * overlapping ones could block a stock server long before it is full.
 * @param {string} url @param {number} size
 */
async function arrive(url, size) {
  const clients = [];
  const add = () => clients.push(io(url, { forceNew: true }));
  while (clients.length < Math.min(size, THREADS)) {
    add();
    await Promise.race([new Promise((resolve) => clients.at(-1).io.engine.once("upgrade", resolve)), pause(UPGRADE_MS)]);
  }
  await Promise.all(Array.from({ length: size - clients.length }, (_, index) => pause((1000 * index) / ARRIVALS).then(add)));
  return clients;
}

/** @param {string} url @param {number} size */
async function measure(url, size) {
  assert.ok(await servesPage(url), "the idle server must serve its page");
  const clients = await arrive(url, size);
  // Wait for the upgrades to WebSocket. A timeout is no error, because the result reports how many have succeeded.
  await until(() => clients.every(hasWebSocket), SETTLE_MS, () => "").catch(() => {});
  const connected = clients.filter((client) => client.connected);
  const upgraded = clients.filter(hasWebSocket).length;
  const acked = await successes(connected.map(async (client, index) => (await client.timeout(REPLY_MS).emitWithAck("echo", index)) === index));
  const pages = await successes(Array.from({ length: PAGES }, () => servesPage(url)));
  return { acked, upgraded, pages };
}

await isolate();
const [, side, clients] = process.argv.slice(2);
await withDeployments([side], async ([deployment]) => {
  await deployment.startAlone((address) => [...GUNICORN, "--pythonpath", pathOf("bench/applications"), "-b", address, "threads_application:app"], { readyPath: "/" });
  console.log(JSON.stringify(await measure(deployment.targets[0], Number(clients))));
});
process.exit();
