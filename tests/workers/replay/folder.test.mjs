// The private folder of an application's history: which instance gets it, which is refused, and when it is deleted.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { chmodSync, cpSync, existsSync, mkdirSync, readdirSync, rmSync, statSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { freshFolder, saved } from "../../support/scratch.mjs";
import { newSecret } from "../../support/service/service.mjs";
import { pause } from "../../support/wait.mjs";
import { beside, Page, REPLAY, RETAIN, score, serviceOf, text } from "./pages.mjs";

/**
 * @typedef {import("../../support/service/instance.mjs").Instance} Instance
 * @typedef {import("../../support/service/release.mjs").Release} Release
 */

await isolate();
// The last place for a private folder is read-only, as in a container with a read-only root.
execFileSync("mount", ["-t", "tmpfs", "-o", "ro", "tmpfs", "/var/tmp"]);

const OTHER_COMMAND = [process.execPath, "--no-warnings", beside("server.mjs")];
const NAMES_BOTH_SETTINGS = /store\.dir.*store\.kind = "memory"/;

/** A service whose instances share their directory and their folder for state. @param {import("node:test").TestContext} t @param {Release} [release] */
const sharing = (t, release = {}) => serviceOf("node", { mode: "keep", cwd: freshFolder(), ...release, env: { XDG_STATE_HOME: freshFolder(), ...release.env } }, { test: t });
const folderOf = (/** @type {Instance} */ instance) => /the history is in (\S+)/.exec(instance.program.output)[1];
const late = async (/** @type {Instance} */ instance, room = "lobby") => (await Page.open(instance, [["join", room]])).shown(room);
const say = async (/** @type {Instance} */ instance, /** @type {string} */ value, room = "lobby") => (await Page.open(instance, [["join", room], text(value, room)])).shown(room);

/** The `score` that a new page gets. Values arrive oldest first, so none can follow a new `clock`. @param {Instance} instance */
async function lateScore(instance) {
  await (await Page.open(instance)).do(["emit", "clock", 0, "lobby", null]);
  const page = await Page.open(instance, [["join", "lobby"]]);
  await page.until(() => page.events.some(([name]) => name === "clock"));
  return page.events.find(([name]) => name === "score")?.[1];
}

/** A start whose application listens on `port`, whatever `PORT` is. Each `name` is another command. @param {number} port @param {string} name */
const fixed = (port, name, env = {}) => ({ port, command: ["env", `PORT=${port}`, process.execPath, beside("server.mjs"), name], env: { PORT: undefined, ...env } });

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
  const unwritable = { XDG_STATE_HOME: saved(""), TMPDIR: service.release.cwd };
  for (const command of [service.release.command, OTHER_COMMAND]) await refused(await service.spawn({ command }), /another instance uses/, NAMES_BOTH_SETTINGS);
  await refused(await service.spawn({ env: unwritable }), /cannot write/, NAMES_BOTH_SETTINGS);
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

test("neither the command nor PORT changes the history, and a start of another service leaves it intact", async (t) => {
  const service = sharing(t, { flags: [...REPLAY, ...RETAIN] });
  const first = await service.add(fixed(8001, "a"));
  await (await Page.open(first, [["join", "lobby"], text("kept"), score(3, "lobby")])).shown("lobby");
  await service.stop(first);
  await service.stop(await service.add({ ...fixed(8002, "without history"), flags: [] }));
  for (const other of [fixed(8002, "other"), { port: 8002 }]) {
    await refused(await service.spawn({ ...other, flags: REPLAY }), new RegExp(`port 8002, but ${folderOf(first)} has the history of a service on port 8001.*store\\.dir`));
  }
  for (const start of [fixed(8001, "b"), { port: 8001 }, fixed(8001, "c")]) {
    const again = await service.add(start);
    assert.deepEqual([await late(again), await lateScore(again)], [["kept"], 3]);
    await service.stop(again);
  }
  await service.stop(await service.add({ ...fixed(8001, "without --retain"), flags: [] }));
  const last = await service.add(fixed(8001, "c"));
  assert.deepEqual([await late(last), await lateScore(last)], [["kept"], undefined]);
});

test("each service of a directory keeps its history, and --port selects one for a new command", async (t) => {
  const service = sharing(t);
  const starts = { chat: fixed(8001, "chat"), game: fixed(8002, "game"), board: { port: 8003 } };
  for (const [name, start] of Object.entries(starts)) await say(await service.add(start), name);
  for (const instance of service.instances) await service.stop(instance);
  await refused(await service.spawn(fixed(8001, "new")), /would start an empty history.*--port 8001/);
  starts.chat = { ...fixed(8001, "new"), flags: [...REPLAY, "--port", "8001"] };
  for (const [name, start] of Object.entries(starts).toReversed()) assert.deepEqual(await late(await service.add(start)), [name]);
});

test("the history follows a release link of any name, and of several links the recorded one", async (t) => {
  const root = freshFolder();
  const service = sharing(t, { env: { PWD: undefined } });
  const deploy = (/** @type {string} */ release, /** @type {string[]} */ ...links) => {
    mkdirSync(join(root, release), { recursive: true });
    for (const link of links) {
      rmSync(join(root, link), { force: true });
      symlinkSync(release, join(root, link));
    }
    return { cwd: join(root, release) };
  };
  await refused(await service.spawn(deploy("other", "one", "two")), /both .*one and .*two lead to/);
  const first = await service.add(deploy("releases/1"));
  await say(first, "kept");
  await service.stop(first);
  for (const [release, ...links] of [["releases/2", "live"], ["v3", "latest", "live"], ["v4", "live"]]) {
    const next = await service.add(deploy(release, ...links));
    assert.deepEqual(await late(next), ["kept"], release);
    await service.stop(next);
  }
  rmSync(join(root, "live"));
  assert.deepEqual(await late(await service.add(deploy("v4"))), ["kept"]);
});

test("without a usable home the history lies in a private temporary folder, and an existing one wins", async (t) => {
  const [TMPDIR, STATE_DIRECTORY, HOME] = [freshFolder(), freshFolder(), freshFolder()];
  const service = sharing(t, { env: { XDG_STATE_HOME: undefined, TMPDIR } });
  const first = await service.add({ env: { HOME: service.release.cwd } });
  await say(first, "kept");
  await service.stop(first);
  const temporary = join(TMPDIR, `starling-${process.getuid()}`);
  assert.deepEqual([folderOf(first).startsWith(temporary), statSync(temporary).mode & 0o777, readdirSync(service.release.cwd)], [true, 0o700, []]);
  const second = await service.add({ env: { HOME, STATE_DIRECTORY } });
  assert.deepEqual(await late(second), ["kept"]);
  await service.stop(second);

  chmodSync(temporary, 0o777);
  await refused(await service.spawn({ env: { HOME: saved("") } }), /not a folder of this user with mode 0700/);
  assert.ok(folderOf(await service.add({ env: { HOME, STATE_DIRECTORY: `${STATE_DIRECTORY}:${HOME}` } })).startsWith(STATE_DIRECTORY));
});

test("a rollout can change the command, but another cluster cannot use the history folder", async (t) => {
  const service = serviceOf("node", {}, { test: t });
  const old = await service.addMany(2);
  await service.healthy();
  await say(old[0], "kept");
  const changed = await service.restart(old[0], { command: OTHER_COMMAND });
  assert.deepEqual(await late(changed), ["kept"]);
  assert.equal(folderOf(changed), folderOf(old[0]));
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

for (const fixture of ["peers-killed-0.8.0.json", "peers-withholding-0.8.0.json"]) {
  test(`an instance awaits the peers that ${fixture} names`, async (t) => {
    const folder = freshFolder();
    cpSync(beside(`../../../node/tests/fixtures/${fixture}`), join(folder, "peers.json"));
    const instance = await sharing(t, { env: { STARLING_STORE__DIR: folder } }).add();
    assert.match((await instance.command(["status"])).output, /old events are withheld.*8587, 54635/);
  });
}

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

for (const [change, release] of Object.entries({ "without the flag": {}, "of another command without the flag": { command: OTHER_COMMAND } })) {
  test(`a start ${change} deletes the folder once its events have expired`, async (t) => {
    const service = sharing(t, { env: { STARLING_REPLAY__TTL: "1s" } });
    const first = await service.add();
    await say(first, "expires");
    await service.stop(first);
    await pause(1100);
    await service.add({ ...release, flags: [] });
    assert.equal(existsSync(folderOf(first)), false);
  });
}
