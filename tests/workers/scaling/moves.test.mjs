// Clients move to other replicas without a command, and only where that helps.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { LANGUAGES, WAIT_MS } from "../../support/service/service.mjs";
import { pause, until } from "../../support/wait.mjs";
import { startReplicas, Users } from "./replicas.mjs";

await isolate();

/** A short ping timeout, so that a backlog exceeds it, and makes clients move, after a few seconds. */
const IMPATIENT = { PING_TIMEOUT_MS: "3000" };
/** The handler time of each event in a heavy load. At one event a second, ten users need 1.5 processes. */
const HEAVY = { ms: 150 };

/** @param {Users} users @param {number} replicas how many must have users */
const recovered = (users, replicas) =>
  until(() => users.shareBelow(1000) === 1 && users.spread.filter(Boolean).length >= replicas, 2 * WAIT_MS, () => `acks to recover: ${users.spread}`);

/** @param {import("../../support/service/instance.mjs").Instance} instance @param {number} ms */
const waitsLongerThan = (instance, ms) => instance.status(({ workers }) => workers.workers.some((worker) => worker.wait_ms > ms));

/** @param {import("../../support/service/instance.mjs").Instance} instance */
const traceOf = async (instance) => (await instance.command(["trace"])).stdout;

for (const language of LANGUAGES) {
  describe(language, { concurrency: 3 }, () => {
    test("by default a growing backlog moves only the overloaded replica's clients, and only if another replica has none", async (t) => {
      const service = await startReplicas(language, 1, { test: t, env: IMPATIENT });
      const [[first], users] = [service.instances, new Users(service)];
      await users.fill(10);
      users.keepBusy(HEAVY);
      await waitsLongerThan(first, 11_500);
      const [{ code }, { ok }] = await Promise.all([first.command(["status"]), fetch(`http://${first.machine.address}:3001/readyz`)]);
      assert.deepEqual([code, ok, users.total("disconnects")], [4, true, 0]);

      const added = await service.addMany(2);
      const bystander = await added[0].connect();
      await until(() => users.total("disconnects") >= 7, WAIT_MS, () => "two thirds of the users to leave");
      users.rest();
      assert.match(await traceOf(first), /has grown beyond `pingTimeout`/);
      await first.status((_, exitCode) => exitCode === 0);
      assert.ok(bystander.connected && users.spread[0] < 10, `${users.spread}`);
    });

    test("one long computation moves no client, and neither does a backlog with cluster.balance = never", async (t) => {
      const service = await startReplicas(language, 1, { test: t, env: IMPATIENT, flags: ["--balance"] });
      await service.add({ flags: [], env: { STARLING_CLUSTER__BALANCE: "never" } });
      await service.add();
      await service.healthy();
      const users = new Users(service);
      await users.fill(5);
      const [blocked, overloaded] = service.instances.map(({ machine }) => users.at(machine.name));
      users.keepBusy({ users: blocked, ms: 1 });
      users.keepBusy({ users: overloaded, ms: 300 });
      await blocked[0].socket.emitWithAck("work", 20_000, "");
      await waitsLongerThan(service.instances[1], 9000);
      assert.equal(users.total("disconnects"), 0);
    });

    test("with --balance a scale-out ends an overload, and with --recover no event is missed", async (t) => {
      const service = await startReplicas(language, 1, { test: t, flags: ["--balance", "--recover"] });
      const users = new Users(service);
      await users.fill(40);
      users.keepBusy();
      await waitsLongerThan(service.instances[0], 2000);
      await service.addMany(2);
      await recovered(users, 3);
      assert.deepEqual([users.total("failures"), users.total("missed")], [0, 0]);
      assert.match(await traceOf(service.instances[0]), /packets wait more than a second/);
    });
  });
}

describe("in either language", { concurrency: 3 }, () => {
  test("with --balance a new replica gets its share after a minute, and otherwise stays empty", async (t) => {
    const scaleOut = async (/** @type {string[]} */ flags) => {
      // Route at random. Round robin could put every client on the same replica, because each client makes an even
      // number of requests and there is no other traffic.
      const service = await startReplicas("node", 1, { test: t, flags, balancing: { routing: "random" } });
      const users = new Users(service);
      await users.fill(60);
      await service.add();
      return users;
    };
    const unbalanced = await scaleOut([]);
    const users = await scaleOut(["--balance"]);
    await until(() => users.spread.every((count) => count >= 24), 2 * WAIT_MS, () => `even replicas: ${users.spread}`);
    assert.deepEqual([unbalanced.spread, unbalanced.total("disconnects")], [[60, 0], 0]);
  });

  test("by default a sustained queueing delay moves clients only after the cluster has grown", async (t) => {
    const service = await startReplicas("node", 2, { test: t, balancing: { routing: "random" } });
    const [[first], users] = [service.instances, new Users(service)];
    await service.switchTo([first]);
    await users.add(40);
    await service.switchTo(service.instances);
    users.keepBusy();
    await waitsLongerThan(first, 3500);
    assert.equal(users.total("disconnects"), 0);
    await service.add();
    await recovered(users, 3);
    assert.match(await traceOf(first), /packets wait more than a second/);
  });

  test("by default a replica that is overloaded by moved clients moves its newest clients on", async (t) => {
    const service = await startReplicas("node", 3, { test: t, env: IMPATIENT });
    const [[first, crowded, empty], users] = [service.instances, new Users(service)];
    await service.switchTo([first]);
    await users.add(30);
    const resident = await crowded.connect();
    await service.switchTo([crowded]);
    // One process can serve 15 of these users.
    users.keepBusy({ ms: 65 });
    await until(() => users.spread[1] >= 20, WAIT_MS, () => `two thirds of the users to move: ${users.spread}`);
    await service.switchTo([empty]);
    await recovered(users, 3);
    assert.match(await traceOf(crowded), /left an overloaded instance have reconnected to this one/);
    assert.ok(resident.connected);
  });

  test("behind a balancer that sends all moved clients back, the replica stops moving them and reports that", async (t) => {
    const service = await startReplicas("node", 1, { test: t, flags: ["--balance"] });
    const [[first], users] = [service.instances, new Users(service)];
    await users.fill(40);
    users.keepBusy({ ms: 28 });
    await (await service.spawn()).ready();
    const { workers } = await first.status((status) => status.workers.unbalanced);
    assert.match(workers.unbalanced[0], /gave up moving clients .*check the load balancer's affinity/);
    const disconnects = users.total("disconnects");
    await pause(15_000);
    assert.ok(disconnects <= 40 && users.total("disconnects") === disconnects, `${disconnects}`);
  });

  test("connections that have a route_by key are not moved", async (t) => {
    // Probe readiness at "/". The default probe is a handshake, which would leave a movable session without a key.
    const service = await startReplicas("node", 1, { test: t, flags: ["--balance"], readyPath: "/", env: { STARLING_WORKERS__ROUTE_BY: "query:user" } });
    const [[first], users] = [service.instances, new Users(service)];
    await users.fill(10);
    users.keepBusy({ ms: 120 });
    await service.add();
    await first.status((status) => status.workers.unbalanced);
    assert.equal(await service.metric("rebalance_told_total"), 0);
  });
});
