// An instance hides its old stored events from clients if `starling history erase` may have run while it was down.

import assert from "node:assert/strict";
import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { programOf } from "../../support/service/release.mjs";
import { Page, range, RETAIN, score, serviceOf, text, valuesOf } from "./pages.mjs";

/** @typedef {import("../../support/service/instance.mjs").Instance} Instance */

await isolate();

const ROOMS = range(8).map((number) => `room:${number}`);
const late = (/** @type {Instance} */ instance) => Promise.all(ROOMS.map(async (room) => (await Page.open(instance, [["join", room]])).shown(room)));
const say = (/** @type {Instance} */ instance, /** @type {string} */ value) => Promise.all(ROOMS.map(async (room) => (await Page.open(instance, [["join", room], text(value, room)])).shown(room)));
const withholds = (/** @type {{ complaints: string[] }} */ { complaints }) => complaints.some((complaint) => complaint.includes("old events are withheld"));

/**
 * Two instances store `old` in each room. One is killed, the other erases the first room and stops, and the killed one
 * starts alone.
 * @param {import("node:test").TestContext} t
 */
async function staleAlone(t) {
  const service = serviceOf("node", {}, { test: t });
  const [killed, survivor] = await service.addMany(2);
  await service.healthy();
  await say(killed, "old");
  // Restart gracefully, so that the events are on the disk before the kill. Clients still get them after this restart,
  // because the other instance is running and can report any erasure.
  const written = await service.restart(killed);
  await service.healthy();
  assert.deepEqual(await late(written), ROOMS.map(() => ["old"]));
  await written.machine.signal("KILL");
  await survivor.status(({ complaints }) => /is down/.test(complaints.join()));
  assert.match((await survivor.command(["history", "erase", ROOMS[0]])).stdout, /of 1 rooms/);
  await survivor.stop();
  await service.list(killed.machine);
  const stale = await service.start(killed.machine).ready();
  await stale.status((status, code) => withholds(status) && code !== 0);
  return { service, stale, survivor };
}

test("an instance that may have missed an erasure stores new events, but hides its old ones until the instance that ran longer rejoins", async (t) => {
  const { service, stale, survivor } = await staleAlone(t);
  await say(stale, "new");
  assert.deepEqual(await late(stale), ROOMS.map(() => ["new"]));

  const machine = await service.machine();
  await service.list(stale.machine, machine);
  const empty = await service.start(machine).ready();
  assert.deepEqual(await late(empty), ROOMS.map(() => ["new"]), "an instance with an empty disk knows of no erasure");
  await empty.status(withholds);

  await service.list(stale.machine, machine, survivor.machine);
  await service.start(survivor.machine).ready();
  for (const instance of [stale, empty]) {
    await instance.status((_, code) => code === 0);
    assert.deepEqual(await late(instance), ROOMS.map((_, index) => (index === 0 ? ["new"] : ["old", "new"])));
  }
});

test("such an instance hides its old events after another restart, also without a cluster, until `starling bootstrap`", async (t) => {
  const { service, stale } = await staleAlone(t);
  const alone = await service.restart(stale, { mode: "keep" });
  assert.deepEqual(await late(alone), ROOMS.map(() => []));
  assert.match((await alone.command(["bootstrap"])).stdout, /show their old events again/);
  assert.deepEqual(await late(alone), ROOMS.map(() => ["old"]));
  await (await service.restart(alone, { mode: "keep" })).status((status) => !withholds(status));
});

test("two of three instances that have stopped together keep the history, and the third alone shows nothing that they erased", async (t) => {
  const service = serviceOf("node", {}, { test: t });
  const all = await service.addMany(3);
  await service.healthy();
  await say(all[0], "old");
  const stop = async (/** @type {Instance[]} */ instances) => {
    const codes = await Promise.all(instances.map((instance) => instance.stop()));
    assert.deepEqual(codes, instances.map(() => 0));
  };
  const start = async (/** @type {Instance[]} */ instances) => {
    await service.list(...instances.map(({ machine }) => machine));
    return Promise.all(instances.map(({ machine }) => service.start(machine).ready()));
  };
  await stop(all);

  const two = await start(all.slice(0, 2));
  await two[0].status((status) => !withholds(status));
  assert.deepEqual(await late(two[0]), ROOMS.map(() => ["old"]));
  assert.equal((await two[0].command(["history", "erase", "--all"])).code, 0);
  await stop(two);

  const [third] = await start(all.slice(2));
  assert.deepEqual(await late(third), ROOMS.map(() => []));
});

test("a disk that has run alone without --retain ends no value of the cluster that it rejoins", async (t) => {
  const service = serviceOf("node", { flags: RETAIN }, { test: t });
  const [staying, leaving] = await service.addMany(2);
  await service.healthy();
  await (await Page.open(staying)).do(score("1:0", "final"));
  const alone = await service.restart(leaving, { mode: "keep", flags: [] });
  const back = await service.restart(alone, { mode: "mesh", flags: RETAIN });
  await service.healthy();
  assert.match(back.program.output, /the earlier values of "score" are dropped/);
  assert.deepEqual([await valuesOf(staying, "final"), await valuesOf(back, "final")], [["1:0"], ["1:0"]]);
});

test("instances that are all stopping refuse an erasure", async (t) => {
  const service = serviceOf("node", { env: { STARLING_DRAIN__DELAY: "60s" } }, { test: t });
  const [first, second] = await service.addMany(2);
  await service.healthy();
  await (await Page.open(first, [["join", ROOMS[0]]])).shown(ROOMS[0]);
  for (const { program } of [first, second]) void program.stop();
  await first.status(({ cluster }) => cluster.members.every((/** @type {{ state: string }} */ { state }) => state === "draining"));
  const erasure = service.launch(first.machine, [programOf(first.release), "history", "erase", ROOMS[0]], { cwd: first.release.cwd });
  await erasure.printed(/all instances are shutting down/);
  await Promise.all([first, second].map((instance) => service.kill(instance)));
});
