// `starling start` keeps the application's adapter, however the application sets it.

import assert from "node:assert/strict";
import { test } from "node:test";
import parser from "socket.io-msgpack-parser";
import { isolate } from "../../support/machines.mjs";
import { checkInstances, checkJob, checkOperations, received } from "./operations.mjs";
import { becomes, Service } from "./service.mjs";

await isolate();

const [STOCK, START] = [{}, { words: ["start"] }];

for (const [title, env, options] of [
  ["an adapter among the options", { ADAPTER: "sharded with node-redis", STYLE: "option" }],
  ["the adapter of NestJS", { ADAPTER: "streams with node-redis", STYLE: "nest" }],
  ["an adapter with its own copy of the base class", { ADAPTER: "copy" }],
  ["an adapter with MessagePack clients", { ADAPTER: "redis with node-redis", PARSER: "socket.io-msgpack-parser" }, { parser }],
]) {
  test(`${title} works beside a stock instance`, async (t) => {
    const service = await Service.create(t, env);
    await checkInstances(await Promise.all([service.add({ env: { STYLE: "call" } }), service.add(START)]), options);
  });
}

test("a subclass keeps its members, and chooses the recipients", async (t) => {
  const service = await Service.create(t, { ADAPTER: "subclass" });
  const instance = await service.add(START);
  const [client, muted] = [await instance.client(), await instance.client({ auth: { muted: true } })];
  await client.call("emit", "all", "secret");
  await received([client], "secret");
  assert.deepEqual(await muted.call("adapter"), { name: "MutingAdapter", hasClient: true });
  assert.deepEqual(muted.events, []);
  await instance.program.stop();
  await instance.program.printed(/stopping with 2 sockets/);
});

test("an adapter that is set late also serves the earlier clients", async (t) => {
  const service = await Service.create(t, { ADAPTER: "sharded" });
  const instances = await Promise.all([service.add(STOCK), service.add({ ...START, env: { STYLE: "late" } })]);
  const clients = await Promise.all(instances.map((instance) => instance.client()));
  await clients[1].call("setAdapter");
  await instances[1].program.printed(/ShardedRedisAdapter/);
  await becomes(async () => (await clients[0].call("members", "all")).length, 2);
  for (const client of clients) {
    await client.call("emit", "all", client.id);
    await received(clients, client.id);
  }
  await checkInstances(instances, { namespace: "/team-1" });
});

test("the cluster adapter connects the children of a primary", async (t) => {
  const service = await Service.create(t, { ADAPTER: "cluster", STYLE: "cluster" });
  await checkOperations(await (await service.add(START)).clientsOfProcesses(2));
});

test("two processes share rooms with a stock instance and a job, also after a restart and a reload", async (t) => {
  const service = await Service.create(t, { ADAPTER: "redis" });
  const [stock, double] = await Promise.all([service.add(STOCK), service.add({ words: ["start", "--workers", "2"] })]);
  const check = async () => {
    await checkOperations([await stock.client(), ...(await double.clientsOfProcesses(2))]);
    await checkJob(service.job, [stock, double, double]);
  };
  await check();
  for (const verb of ["restart", "reload"]) {
    const { code, output } = await double.command(verb);
    assert.equal(code, 0, output);
    await check();
  }
});

test("keep without an adapter leaves each process its own clients", async (t) => {
  const service = await Service.create(t, {});
  const instance = await service.add({ words: ["start", "--workers", "2", "--adapter", "keep"] });
  const clients = await instance.clientsOfProcesses(2);
  for (const sender of [clients[0], clients.at(-1), clients[0]]) {
    const own = clients.filter(({ pid }) => pid === sender.pid);
    await sender.call("emit", "all", sender.pid);
    await received(own, sender.pid);
    assert.equal((await sender.call("members", "all")).length, own.length);
  }
});

for (const flag of ["--recover", "--resume"]) {
  test(`${flag} with a kept adapter is refused`, async (t) => {
    const service = await Service.create(t, { ADAPTER: "redis" });
    const { program } = await service.spawn({ words: ["start", flag] });
    await program.printed(/would lose events .* RedisAdapter.* --adapter listen/);
    await becomes(() => program.running, false);
    assert.notEqual(await program.exited, 0);
  });
}

for (const STYLE of ["call", "late"]) {
  test(`run serves with the Streams adapter, and warns about what it cuts off: ${STYLE}`, async (t) => {
    const service = await Service.create(t, { ADAPTER: "streams with node-redis", STYLE });
    const instance = await service.add({ words: ["run", "--production"] });
    const client = await instance.client();
    if (STYLE === "late") await client.call("setAdapter");
    await instance.program.printed(/RedisStreamsAdapter, so .* cut off from the other instances and the jobs/);
    await client.call("emit", "all", "served");
    await received([client], "served");
    await service.stop(instance);
  });
}
