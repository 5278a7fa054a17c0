// Queries while a machine is paused. The exact limits are tested on a virtual clock, in protocol/absences.test.mjs.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { isolate } from "../../support/machines.mjs";
import { waitFor } from "../../support/report.mjs";
import { WAIT_MS } from "../../support/service/instance.mjs";
import { script, Service } from "../../support/service/service.mjs";

await isolate();

const ADMIN = "127.0.0.1:3001";
const PRINT_METRICS = `fetch("http://${ADMIN}/metrics").then((response) => response.text()).then(console.log)`;
const cwd = fileURLToPath(new URL(".", import.meta.url));

async function start(t, options) {
  const env = { STARLING_SERVER__ADMIN_LISTEN: ADMIN, OPTIONS: JSON.stringify(options) };
  const service = new Service({ command: script("node", "pauses"), cwd, env }, { test: t });
  const [near, far] = await service.addMany(2);
  await service.healthy();
  const replying = (socket) => socket.on("question", (reply) => reply(true));
  const [client] = await Promise.all([near, far].map((instance) => instance.connect({}, replying)));
  const count = () => client.timeout(WAIT_MS).emitWithAck("count");
  return { near, far, count };
}

test("fetchSockets and serverSideEmitWithAck wait for a paused machine, even after its links have timed out", async (t) => {
  const { near, far, count } = await start(t, {});
  await far.pause();
  const early = count();
  await near.program.printed(/the worker is silent/);
  await sleep(12_000);
  const late = count();
  await sleep(500);
  await far.resume();
  for (const [sockets, replies, acks] of await Promise.all([early, late])) {
    assert.deepEqual([sockets, replies], [2, 1]);
    // An ack that the node sends on a link which has ended is lost. The call must then fail, and not omit that client.
    assert.match(String(acks), /^2$|timed out/);
  }
});

test("queries omit a paused machine once its clients have timed out, and a metric counts them as incomplete", async (t) => {
  const { near, far, count } = await start(t, { pingInterval: 1000, pingTimeout: 5000 });
  // The reply to this query is a sign of life.
  const beforeLastSign = performance.now();
  assert.deepEqual(await count(), [2, 1, 2]);
  await far.pause();
  await near.program.printed(/the worker is silent/);
  assert.deepEqual(await count(), [1, 0, 1]);
  assert.ok(performance.now() - beforeLastSign >= 5500);
  await near.program.printed(/the result of fetchSockets omits worker/);
  const metrics = async () => (await near.machine.run([process.execPath, "-e", PRINT_METRICS])).stdout;
  await waitFor("three incomplete queries", async () => /^starling_worker_queries_incomplete_total 3$/m.test(await metrics()), WAIT_MS);
});
