// A service with nginx and a job under load: the short form of the trials in tests/instances.

import assert from "node:assert/strict";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { Job } from "../../support/load/job.mjs";
import { Load, LOBBY } from "../../support/load/load.mjs";
import { isolate } from "../../support/machines.mjs";
import { script, Service } from "../../support/service/service.mjs";

await isolate();

const SERVER = fileURLToPath(new URL("../../instances/server", import.meta.url));

function create(t, language, release, options) {
  const [service, load] = [new Service({ command: script(language, SERVER), readyPath: "/", ...release }, { test: t }), new Load(options)];
  service.defer(() => load.close());
  service.drain = () => load.pages.drain();
  return { service, load };
}

/** Starts two instances, nginx and a job, and sends events in all three ways. */
async function serve(service, load, language) {
  const instances = await service.addMany(2);
  await service.healthy();
  await service.startBalancer();
  const job = await Job.start(service, language);
  await load.connect(service.url, 6);
  load.inTurn(200, (user) => user.isIdle && user.request(LOBBY));
  load.every(200, () => Promise.all([load.post(service.url, LOBBY), load.emit("job", job, LOBBY)]));
  return instances;
}

async function assertUnharmed(load) {
  await load.served();
  await load.post(load.users[0].url, LOBBY);
  const findings = await load.verify();
  const harmed = load.users.filter(({ name }) => findings.some(({ user }) => user === name));
  assert.deepEqual(findings, [], JSON.stringify([harmed.map(({ name, connections }) => [name, connections]), findings]));
  assert.ok(load.users.every(({ wasDisconnected }) => wasDisconnected));
  assert.deepEqual(await load.pages.versions(), ["1", "2"]);
}

test("stock Python servers change to start, on a new machine and in place, and keep Redis", async (t) => {
  const { service, load } = create(t, "python", { mode: "stock" });
  await service.startRedis();
  const [first, second] = await serve(service, load, "python");
  const next = { mode: "keep", env: { VERSION: "2" } };
  for (const instance of [await service.replace(first, next), await service.restart(second, next)]) await instance.confirmWorker();
  await assertUnharmed(load);
});

test("a rolling deploy on the mesh recovers every session without sticky routing", async (t) => {
  const { service, load } = create(t, "node", { mode: "mesh", flags: ["--recover"] }, { recovers: true });
  await serve(service, load, "node");
  await service.roll({ env: { VERSION: "2" } });
  await assertUnharmed(load);
});

test("the successor at a dead instance's address is not taken for a node with another secret", async (t) => {
  const { service } = create(t, "node", { mode: "mesh" });
  // The node with the lower number is the one that dials a lost peer.
  const [survivor, dead] = await Promise.all(["1", "2"].map((STARLING_CLUSTER__ORDINAL) => service.add({ env: { STARLING_CLUSTER__ORDINAL } })));
  await service.healthy();
  await dead.machine.signal("KILL");
  await survivor.status(({ healthy }) => !healthy);
  await service.restart(dead);
  await service.healthy();
  assert.doesNotMatch(service.output, /another secret|our cluster key/);
});

test("the load reports what stock servers without an adapter lose, a paused instance, and a dead one", async (t) => {
  const { service, load } = create(t, "node", { mode: "stock" }, { settleMs: 500 });
  const [first, second] = await service.addMany(2);
  await load.connect([first.url, second.url], 1);
  const [, far] = load.users;
  const faults = async () => (await load.verify()).map(({ fault, kind, user }) => [fault, kind, user]);
  await load.served();
  await load.post(first.url, LOBBY);
  await load.served();
  assert.deepEqual(await faults(), [["lost", "page", far.name]]);

  await second.pause();
  far.request();
  assert.deepEqual(await faults(), [["lost", "reply", far.name], ["lost", "ack", far.name]]);
  await second.resume();
  await load.served();

  await service.kill(second);
  await load.post(second.url, LOBBY);
  assert.deepEqual(await faults(), [["failed", "page", undefined]]);
  assert.ok(far.wasDisconnected);
});
