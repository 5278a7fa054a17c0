// The private folder of an application's history: which instance gets it, which is refused, and when it is deleted.

import assert from "node:assert/strict";
import { cpSync, existsSync, mkdirSync, readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { freshFolder, saved } from "../../support/scratch.mjs";
import { newSecret } from "../../support/service/service.mjs";
import { pause } from "../../support/wait.mjs";
import { beside, Page, REPLAY, serviceOf, text } from "./pages.mjs";

/**
 * @typedef {import("../../support/service/instance.mjs").Instance} Instance
 * @typedef {import("../../support/service/release.mjs").Release} Release
 */

await isolate();

const OTHER_COMMAND = [process.execPath, "--no-warnings", beside("server.mjs")];
const NAMES_BOTH_SETTINGS = /store\.dir.*store\.kind = "memory"/;

/** A service whose instances share their directory and their folder for state. @param {import("node:test").TestContext} t @param {Release} [release] */
const sharing = (t, release = {}) => serviceOf("node", { mode: "keep", cwd: freshFolder(), ...release, env: { XDG_STATE_HOME: freshFolder(), ...release.env } }, { test: t });
const folderOf = (/** @type {Instance} */ instance) => /the history is in (\S+)/.exec(instance.program.output)[1];
const late = async (/** @type {Instance} */ instance, room = "lobby") => (await Page.open(instance, [["join", room]])).shown(room);
const say = async (/** @type {Instance} */ instance, /** @type {string} */ value, room = "lobby") => (await Page.open(instance, [["join", room], text(value, room)])).shown(room);

/** Fails unless the instance exits with an error, and its last line matches. @param {Instance} instance @param {...RegExp} reasons */
async function refused({ program }, ...reasons) {
  for (const reason of reasons) await program.printed(reason);
  assert.notEqual(await program.exited, 0);
  for (const reason of reasons) assert.match(program.output.trim().split("\n").at(-1), reason);
}

test("the history survives forming a cluster and a stop of all instances, outside the application's folder", async (t) => {
  const service = serviceOf("node", { cwd: freshFolder(), flags: [...REPLAY, "--config", saved("")] }, { test: t });
  const alone = await service.add({ mode: "keep" });
  await say(alone, "alone");
  const all = [await service.restart(alone, { flags: REPLAY }), await service.add()];
  await service.healthy();
  await say(all[1], "together");
  await Promise.all(all.map((instance) => instance.stop()));
  const [, again] = await Promise.all(all.map(({ machine }) => service.start(machine).ready()));
  assert.deepEqual([await late(again), statSync(folderOf(again)).mode & 0o777, readdirSync(service.release.cwd)], [["alone", "together"], 0o700, []]);
});

test("an instance that cannot get a history folder of its own is refused only if it stores history", async (t) => {
  const service = sharing(t);
  await service.add();
  const unwritable = { XDG_STATE_HOME: saved("") };
  const obstacles = { "another instance uses": {}, "cannot write": unwritable, "inside the application": { XDG_STATE_HOME: join(service.release.cwd, "state") } };
  for (const [why, env] of Object.entries(obstacles)) await refused(await service.spawn({ env }), new RegExp(why), NAMES_BOTH_SETTINGS);
  await refused(await service.spawn({ mode: "mesh", flags: [], env: { ...unwritable, STARLING_WORKERS__HISTORY: "chat:*" } }), NAMES_BOTH_SETTINGS);
  assert.equal(folderOf(await service.add({ env: { ...unwritable, STARLING_STORE__KIND: "memory" } })), "memory,");
  for (const flags of [[], ["--config", saved("")]]) await service.add({ flags, env: unwritable });
  assert.deepEqual(readdirSync(service.release.cwd), []);
});

test("a store in the application's folder is refused until store.dir names it", async (t) => {
  const service = sharing(t, { flags: ["--config", saved("")] });
  mkdirSync(join(service.release.cwd, "starling-data/history"), { recursive: true });
  await refused(await service.spawn(), /starling-data has a store.*store\.dir/);
  await service.add({ env: { STARLING_STORE__DIR: "starling-data" } });
});

test("a service on another port does not get the events in the folder", async (t) => {
  const onPort = (/** @type {number} */ port, env = {}) => ({ port, env: { PORT: undefined, HTTP_PORT: String(port), ...env } });
  const service = sharing(t, { command: ["sh", "-c", 'sleep ${DELAY:-0}; PORT=$HTTP_PORT exec "$0" "$1"', process.execPath, beside("server.mjs")] });
  await service.stop(await service.add(onPort(8000)));
  const north = await service.add(onPort(8001));
  await say(north, "north");
  await service.stop(north);
  // The other service keeps events for a second, and listens only after the store has had the time to expire some.
  const brief = { STARLING_REPLAY__TTL: "1s", STARLING_STORE__HISTORY__TTL: "1s", DELAY: "2" };
  await refused(await service.spawn(onPort(8002, brief)), /listens on port 8002.*a service on port 8001.*store\.dir/);
  await service.stop(await service.add({ ...onPort(8001), flags: [] }));
  assert.deepEqual(await late(await service.add(onPort(8001))), ["north"]);
});

test("a start with a changed command is refused while the earlier command's history folder has events", async (t) => {
  const service = sharing(t);
  await service.stop(await service.add({ command: [...OTHER_COMMAND, "without events"] }));
  const first = await service.add();
  await say(first, "kept");
  await service.stop(first);
  const written = () => readdirSync(folderOf(first), { recursive: true }).map((name) => [name, statSync(join(folderOf(first), name)).mtimeMs]);
  const before = written();
  await service.stop(await service.add({ command: OTHER_COMMAND, flags: [] }));
  assert.deepEqual(written(), before, "a start without history has opened the store");
  for (let attempt = 0; attempt < 2; attempt++) await refused(await service.spawn({ command: OTHER_COMMAND }), new RegExp(`${folderOf(first)} has events.*store\\.dir`));
  assert.deepEqual(await late(await service.add({ command: OTHER_COMMAND, env: { STARLING_STORE__DIR: folderOf(first) } })), ["kept"]);
});

test("a rollout can change the command, but another cluster cannot use the history folder", async (t) => {
  const service = serviceOf("node", {}, { test: t });
  const old = await service.addMany(2);
  await service.healthy();
  await say(old[0], "kept");
  const changed = await service.restart(old[0], { command: OTHER_COMMAND });
  assert.deepEqual(await late(changed), ["kept"]);
  const erased = await changed.command(["history", "erase", "private"]);
  assert.deepEqual([erased.code, erased.output.includes(`remain in ${folderOf(old[0])}`)], [1, true], erased.output);
  await service.healthy();
  for (const instance of [old[1], changed]) await instance.stop();

  const start = (/** @type {NodeJS.ProcessEnv} */ env) => service.start(changed.machine, { command: OTHER_COMMAND, env });
  const [name, secret] = [{ STARLING_CLUSTER: changed.machine.address }, { STARLING_SECRET: newSecret() }];
  await refused(start({ ...name, ...secret }), /belongs to a cluster with another name and another secret/);
  assert.deepEqual(await late(await start(name).ready()), ["kept"]);
});

test("an instance with a copy of another's history folder picks a new node number", async (t) => {
  const service = serviceOf("node", { cwd: freshFolder() }, { test: t });
  const [original, copy] = [{ env: { XDG_STATE_HOME: freshFolder() } }, { env: { XDG_STATE_HOME: freshFolder() } }];
  const first = await service.add(original);
  await say(first, "copied");
  await service.stop(first);
  cpSync(original.env.XDG_STATE_HOME, copy.env.XDG_STATE_HOME, { recursive: true });
  await say(await service.add(original), "later");
  const second = await service.add(copy);
  await service.healthy();
  assert.match(second.program.output, /drew another/);
  assert.deepEqual(await late(second), ["copied", "later"]);
});

test("a start without --replay keeps the stored events, and can erase them", async (t) => {
  const service = sharing(t);
  const first = await service.add();
  await Promise.all([say(first, "kept"), say(first, "secret", "private")]);
  const forgetful = await service.restart(first, { flags: [], env: { STARLING_STORE__HISTORY__TTL: "1s" } });
  await pause(1100);
  const { code, output } = await forgetful.command(["history", "erase", "private"]);
  assert.deepEqual([code, output.trim()], [0, "erased 2 events of 1 rooms"]);
  const third = await service.restart(forgetful);
  assert.deepEqual([await late(third), await late(third, "private")], [["kept"], []]);

  const elsewhere = await service.restart(third, { env: { STARLING_STORE__DIR: freshFolder() } });
  const partial = await elsewhere.command(["history", "erase", "--all"]);
  assert.deepEqual([partial.code, partial.output.includes(`remain in ${folderOf(first)}`)], [1, true], partial.output);
});

for (const [change, release] of Object.entries({ "without the flag": { flags: [] }, "of another command": { command: OTHER_COMMAND } })) {
  test(`a start ${change} deletes the folder once its events have expired`, async (t) => {
    const service = sharing(t, { env: { STARLING_REPLAY__TTL: "1s" } });
    const first = await service.add();
    await say(first, "expires");
    await service.stop(first);
    await pause(1100);
    await service.add(release);
    assert.equal(existsSync(folderOf(first)), false);
  });
}
