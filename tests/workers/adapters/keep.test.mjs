// `starling start` keeps the application's adapter, however the application sets it.

import assert from "node:assert/strict";
import { test } from "node:test";
import parser from "socket.io-msgpack-parser";
import { isolate } from "../../support/machines.mjs";
import { createService } from "./backends.mjs";
import { becomes, clientOf, clientsOfProcesses } from "./clients.mjs";
import { checkInstances, checkJob, checkOperations, received } from "./operations.mjs";

await isolate();

for (const [title, env, options] of [
  ["an adapter among the options", { ADAPTER: "sharded with node-redis", STYLE: "option" }],
  ["the adapter of NestJS", { ADAPTER: "streams with node-redis", STYLE: "nest" }],
  ["an adapter with its own copy of the base class", { ADAPTER: "copy" }],
  ["an adapter with MessagePack clients", { ADAPTER: "redis with node-redis", PARSER: "socket.io-msgpack-parser" }, { parser }],
]) {
  test(`${title} works beside a stock instance`, async (t) => {
    const { service } = await createService(t, env);
    await checkInstances(await Promise.all([service.add({ mode: "stock", env: { STYLE: "call" } }), service.add({ mode: "keep" })]), options);
  });
}

test("a subclass keeps its members, and chooses the recipients", async (t) => {
  const { service } = await createService(t, { ADAPTER: "subclass" });
  const instance = await service.add({ mode: "keep" });
  const [client, muted] = [await clientOf(instance), await clientOf(instance, { auth: { muted: true } })];
  await client.call("emit", "all", "secret");
  await received([client], "secret");
  assert.deepEqual(await muted.call("adapter"), { name: "MutingAdapter", hasClient: true });
  assert.deepEqual(muted.events, []);
  await instance.program.stop();
  await instance.program.printed(/stopping with 2 sockets/);
});

test("an adapter that is set late also serves the earlier clients", async (t) => {
  const { service } = await createService(t, { ADAPTER: "sharded" });
  const instances = await Promise.all([service.add({ mode: "stock" }), service.add({ mode: "keep", env: { STYLE: "late" } })]);
  const clients = await Promise.all(instances.map((instance) => clientOf(instance)));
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
  const { service } = await createService(t, { ADAPTER: "cluster", STYLE: "cluster" });
  await checkOperations(await clientsOfProcesses(await service.add({ mode: "keep" }), 2));
});

test("two processes share rooms with a stock instance and a job, also after a restart and a reload", async (t) => {
  const { service, job } = await createService(t, { ADAPTER: "redis" });
  const [stock, double] = await Promise.all([service.add({ mode: "stock" }), service.add({ mode: "keep", flags: ["--workers", "2"] })]);
  const check = async () => {
    await checkOperations([await clientOf(stock), ...(await clientsOfProcesses(double, 2))]);
    await checkJob(job, [stock, double, double]);
  };
  await check();
  for (const verb of ["restart", "reload"]) {
    const { code, output } = await double.command([verb]);
    assert.equal(code, 0, output);
    await check();
  }
});

test("keep without an adapter leaves each process its own clients", async (t) => {
  const { service } = await createService(t, {});
  const instance = await service.add({ mode: "keep", flags: ["--workers", "2", "--adapter", "keep"] });
  const clients = await clientsOfProcesses(instance, 2);
  for (const sender of [clients[0], clients.at(-1), clients[0]]) {
    const own = clients.filter(({ pid }) => pid === sender.pid);
    await sender.call("emit", "all", sender.pid);
    await received(own, sender.pid);
    assert.equal((await sender.call("members", "all")).length, own.length);
  }
});

for (const flag of ["--recover", "--resume"]) {
  test(`${flag} with a kept adapter is refused`, async (t) => {
    const { service } = await createService(t, { ADAPTER: "redis" });
    const { program } = await service.spawn({ mode: "keep", flags: [flag] });
    await program.printed(/would lose events .* RedisAdapter.* --adapter listen/);
    await becomes(() => program.running, false);
    assert.notEqual(await program.exited, 0);
  });
}
