// Each two neighbouring steps from stock servers to a cluster without an adapter work side by side.

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { checkInstances, checkJob, received } from "./operations.mjs";
import { becomes, Service } from "./service.mjs";

await isolate();

const STOCK = {};
const KEEP = { words: ["start"] };
const CLUSTER = { words: ["start"], clustered: true };
const LISTEN = { words: ["start", "--adapter", "listen"], clustered: true };
const REPLACE = { words: ["start", "--adapter", "replace"], clustered: true };

for (const { ADAPTER, steps, hasEmitter } of [
  { ADAPTER: "redis", steps: [KEEP, CLUSTER, LISTEN, REPLACE], hasEmitter: true },
  { ADAPTER: "postgres", steps: [CLUSTER, LISTEN, REPLACE] },
  { ADAPTER: "sharded", steps: [CLUSTER, LISTEN, REPLACE] },
  { ADAPTER: "streams", steps: [CLUSTER, LISTEN, REPLACE] },
]) {
  test(`no step away from the ${ADAPTER} adapter loses or repeats an operation`, async (t) => {
    const service = await Service.create(t, { ADAPTER });
    let old = await service.add(STOCK);
    for (const step of steps) {
      const next = await service.add(step);
      await checkInstances([old, next]);
      if (ADAPTER === "redis") await checkInstances([next, old], { namespace: "/team-1" });
      if (hasEmitter && step !== REPLACE) await checkJob(service.job, [old, next]);
      assert.doesNotMatch(next.program.output, /StarlingWarning/);
      await service.stop(old);
      old = next;
    }
  });
}

test("the Postgres emitter reaches instances that keep the adapter or listen to it", async (t) => {
  const service = await Service.create(t, { ADAPTER: "postgres 0.3" });
  const instances = [await service.add(CLUSTER), await service.add(LISTEN)];
  await checkInstances(instances);
  await checkJob(service.job, instances);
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

/**
 * Cuts a client off while `meanwhile` runs, and connects it again.
 * @param {import("./service.mjs").Client} client @param {import("./service.mjs").Instance[]} route from and to
 * @param {() => Promise<unknown>} meanwhile
 */
async function interrupt(client, [from, to], meanwhile) {
  const { id } = client;
  await client.call("emit", id, "with an offset");
  await received([client], "with an offset");
  const departures = () => from.program.output.split(`${id} has left`).length;
  const before = departures();
  client.io.engine.close();
  await becomes(departures, before + 1);
  await meanwhile();
  client.io.uri = to.url;
  await once(client.connect(), "connect");
}

for (const STYLE of ["call", "late"]) {
  test(`the Streams adapter recovers its sessions between a stock instance and a kept one: ${STYLE}`, async (t) => {
    const service = await Service.create(t, { ADAPTER: "streams", RECOVERY: "1" });
    const [stock, kept] = await Promise.all([service.add(STOCK), service.add({ ...KEEP, env: { STYLE } })]);
    if (STYLE === "late") await (await kept.client()).call("setAdapter");
    const [sender, client] = [await stock.client(), await kept.client()];
    const { id } = client;
    for (const route of [[kept, stock], [stock, kept], [kept, kept]]) {
      await interrupt(client, route, async () => {
        await sender.call("emit", "all", "missed");
        await received([sender], "missed");
      });
      assert.deepEqual([client.recovered, client.id], [true, id]);
      await received([client], "missed");
      assert.equal(await client.call("ack"), id);
      await client.call("others", "not for the sender");
      await received([sender], "not for the sender");
    }
  });
}

test("a session does not count as recovered if it has missed a broadcast that took the other way", async (t) => {
  const service = await Service.create(t, { ADAPTER: "streams", RECOVERY: "1" });
  const [kept, listening] = [await service.add(CLUSTER), await service.add(LISTEN)];
  for (const [source, target] of [[listening, listening], [listening, kept], [kept, listening]]) {
    const [sender, client, witness] = [await source.client(), await target.client(), await target.client()];
    await becomes(() => sender.call("serverCount"), 2);
    await interrupt(client, [target, target], async () => {
      await sender.call("emit", "all", "missed");
      await received([witness], "missed");
    });
    assert.equal(client.recovered, source === target);
    if (client.recovered) await received([client], "missed");
  }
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
