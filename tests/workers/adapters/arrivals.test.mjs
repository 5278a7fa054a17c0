// What arrives through the application's adapter is delivered by its own instance alone, and is counted.

import assert from "node:assert/strict";
import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { CLUSTER, LISTEN, STOCK } from "./modes.mjs";
import { checkInstances, checkJob, received } from "./operations.mjs";
import { becomes, Service } from "./service.mjs";

await isolate();

test("the Postgres emitter reaches instances that keep the adapter or listen to it", async (t) => {
  const service = await Service.create(t, { ADAPTER: "postgres 0.3" });
  const instances = [await service.add(CLUSTER), await service.add(LISTEN)];
  await checkInstances(instances);
  await checkJob(service.job, instances);
});

test("the entries of the Streams emitter reach such instances as they reach a stock one", async (t) => {
  const service = await Service.create(t, { ADAPTER: "streams" });
  await checkJob(service.job, [await service.add(STOCK), await service.add(CLUSTER), await service.add(LISTEN)]);
});

test("what a kept adapter delivers does not travel to other nodes", async (t) => {
  const service = await Service.create(t, { ADAPTER: "redis" });
  const [near, far] = [await service.add(CLUSTER), await service.add(CLUSTER)];
  const [client, large] = [await near.client(), "x".repeat(500_000)];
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
    const service = await Service.create(t, { ADAPTER: "redis" });
    const instance = await service.add({ words: ["start", "--adapter", mode] });
    const client = await instance.client();
    for (const call of [["emit", "all", 1], ["local", 2], ["join", "own"], ["members", "all"]]) await client.call(...call);
    service.job.to(room).emit("event", "paid");
    service.job.socketsJoin("orders");
    service.job.serverSideEmit("notice");
    const line = async () => /adapter mode .* arrived through \w+/.exec((await instance.command("status")).output)?.[0];
    await becomes(line, `adapter mode ${mode}; 3 message(s) arrived through RedisAdapter`);
  });
}
