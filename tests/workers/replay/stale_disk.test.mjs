// An instance hides its old stored events from clients if `starling history erase` may have run while it was down.

import assert from "node:assert/strict";
import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { Page, range, serviceOf, text } from "./pages.mjs";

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
