// What arrives through the application's adapter is delivered by its own instance alone, and is counted.

import assert from "node:assert/strict";
import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { createService } from "./backends.mjs";
import { becomes, clientOf } from "./clients.mjs";
import { checkInstances, checkJob, received } from "./operations.mjs";

await isolate();

test("the Postgres emitter reaches instances that keep the adapter or listen to it", async (t) => {
  const { service, job } = await createService(t, { ADAPTER: "postgres 0.3" });
  const instances = [await service.add({ mode: "cluster" }), await service.add({ mode: "listen" })];
  await checkInstances(instances);
  await checkJob(job, instances);
});

test("the entries of the Streams emitter reach such instances as they reach a stock one", async (t) => {
  const { service, job } = await createService(t, { ADAPTER: "streams" });
  await checkJob(job, [await service.add({ mode: "stock" }), await service.add({ mode: "cluster" }), await service.add({ mode: "listen" })]);
});

test("what a kept adapter delivers does not travel to other nodes", async (t) => {
  const { service } = await createService(t, { ADAPTER: "redis" });
  const [near, far] = [await service.add({ mode: "cluster" }), await service.add({ mode: "cluster" })];
  const [client, large] = [await clientOf(near), "x".repeat(500_000)];
  const bytesAtFar = async () => Number(/eth0: *(\d+)/.exec((await far.machine.run(["cat", "/proc/net/dev"])).stdout)[1]);
  const before = await bytesAtFar();
  for (let round = 0; round < 4; round += 1) {
    await client.call("local", large);
    await received([client], large);
  }
  assert.ok((await bytesAtFar()) - before < large.length);
});

for (const [mode, room] of [["keep", "all"], ["listen", "a room without members"]]) {
  test(`status counts only what other processes have sent through the adapter: ${mode}`, async (t) => {
    const { service, job } = await createService(t, { ADAPTER: "redis" });
    const instance = await service.add({ mode: "keep", flags: ["--adapter", mode] });
    const client = await clientOf(instance);
    for (const call of [["emit", "all", 1], ["local", 2], ["join", "own"], ["members", "all"]]) await client.call(...call);
    job.to(room).emit("event", "paid");
    job.socketsJoin("orders");
    job.serverSideEmit("notice");
    const line = async () => /adapter mode .* arrived through \w+/.exec((await instance.command(["status"])).output)?.[0];
    await becomes(line, `adapter mode ${mode}; 3 message(s) arrived through RedisAdapter`);
  });
}
