// What an operator sees of `--replay`: its settings, refusals, and the commands for it.

import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { freshFolder } from "../../support/scratch.mjs";
import { pause } from "../../support/wait.mjs";
import { Page, range, REPLAY, serviceOf, text, toOthers } from "./pages.mjs";

await isolate();

const single = (t, release) => serviceOf("node", { mode: "keep", ...release }, { test: t });
const late = async (instance, room) => (await Page.open(instance, room && [["join", room]])).shown(room);

async function history(instance, ...words) {
  const { code, stdout, output } = await instance.command(["history", ...words, "--json"]);
  assert.equal(code, 0, output);
  return JSON.parse(stdout);
}

const listed = async (instance) => (await history(instance, "list")).rooms.map(({ namespace, room, events }) => `${namespace} ${room} ${events}`);

test("without the flag, a client receives no pid and nothing is stored", async (t) => {
  const service = single(t, { flags: [], env: { XDG_STATE_HOME: freshFolder() } });
  const one = await service.add();
  const page = await Page.open(one, [text("gone"), text("gone", "lobby")]);
  assert.deepEqual([page.socket._pid, await listed(one), readdirSync(service.release.env.XDG_STATE_HOME)], [undefined, [], []]);
});

test("last, ttl and rooms limit the replay", async (t) => {
  const service = single(t);
  const one = await service.add({ env: { STARLING_REPLAY__LAST: "2", STARLING_REPLAY__ROOMS: "chat:*" } });
  await (await Page.open(one)).do(...range(3).flatMap((n) => [text(n, "chat:1"), text(n, "lobby"), text(n)]));
  assert.deepEqual([await late(one, "chat:1"), await late(one, "lobby"), await late(one)], [[1, 2], [], []]);

  const brief = await service.add({ env: { STARLING_REPLAY__TTL: "1s" } });
  await (await Page.open(brief, [["join", "lobby"], text("expires", "lobby")])).shown("lobby");
  await pause(1100);
  assert.deepEqual(await late(brief, "lobby"), []);
});

test("of the HTTP API's events, only the named ones without exceptions are replayed", async (t) => {
  const one = await single(t, { env: { STARLING_SERVER__ADMIN_LISTEN: "127.0.0.1:3001", STARLING_ADMIN__OPEN: "true", STARLING_REPLAY__LAST: "1" } }).add();
  const bodies = [{ event: "text", args: ["named"] }, { event: "text", args: ["hidden"], except: ["staff"] }, ...range(40).map(() => ({ event: "typing" }))];
  const publish = `for (const body of ${JSON.stringify(bodies)}) {
    const request = { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify({ room: "lobby", ...body }) };
    const response = await fetch("http://127.0.0.1:3001/api/publish", request);
    if (!response.ok) throw new Error(await response.text());
  }`;
  const { code, output } = await one.machine.run([process.execPath, "--input-type=module", "--eval", publish]);
  assert.equal(code, 0, output);
  const page = await Page.open(one, [["join", "lobby"]]);
  await page.shown("lobby");
  assert.deepEqual(page.events.slice(0, -1), [["text", "named"]]);
});

test("an operator lists, erases and restores rooms and whole namespaces, and members stay connected", async (t) => {
  const one = await single(t).add();
  const [page, other] = [await Page.open(one, [["join", "a"]]), await Page.open(one, undefined, { namespace: "/other" })];
  await page.do(text(1, "a"), text(2, "a"), text(3, "b"), toOthers(4));
  await other.do(text(5, "a"), text(6));
  const all = ["/  1", "/ a 2", "/ b 1", "/other  1", "/other a 1"];
  assert.deepEqual(await listed(one), all);
  assert.match((await one.command(["history", "list"])).stdout, /^ +1 +\S+Z +\/other +\(everyone\)$/m);
  const backup = join(freshFolder(), "backup");
  await history(one, "backup", backup);

  assert.equal((await one.command(["history", "erase"])).code, 2);
  assert.deepEqual(await history(one, "erase", "a"), { rooms: 1, events: 2 });
  assert.deepEqual(await history(one, "erase", "--everyone"), { rooms: 1, events: 1 });
  assert.deepEqual(await history(one, "erase", "--all", "--namespace=/other"), { rooms: 2, events: 2 });
  assert.deepEqual([await listed(one), await late(one, "a"), await late(one), page.socket.connected], [["/ b 1"], [], [], true]);

  const fresh = await single(t).add();
  await history(fresh, "restore", backup);
  assert.deepEqual([await listed(fresh), await late(fresh)], [all, [4]]);
});

test("with store.dir, erasing all history also removes the events that a start without --replay does not list", async (t) => {
  const store = freshFolder();
  const service = single(t, { env: { STARLING_STORE__DIR: store } });
  const first = await service.add();
  const page = await Page.open(first, [text("secret")]);
  await page.until(() => page.texts.length > 0);
  const second = await service.restart(first, { flags: [] });
  const segments = join(store, "history/segments");
  const isOnDisk = () => readdirSync(segments).some((file) => readFileSync(join(segments, file)).includes("secret"));
  assert.deepEqual([await listed(second), isOnDisk()], [[], true]);
  assert.deepEqual(await history(second, "erase", "--all"), { rooms: 1, events: 1 });
  const third = await service.restart(second, { flags: REPLAY });
  assert.deepEqual(await late(third), []);
});

test("the log states once that socketsJoin gives no replay", async (t) => {
  const one = await single(t).add();
  const page = await Page.open(one, [text("old", "a")]);
  await page.do(["socketsJoin", "a"], ["socketsJoin", "b"]);
  assert.deepEqual(await page.shown("a"), []);
  assert.equal(one.program.output.match(/gives no replay/g).length, 1);
});

test("a setting that could store nothing is refused with the next step", async (t) => {
  const service = single(t);
  const refusals = [
    [[...REPLAY, "--adapter=keep"], /--replay stores nothing while the application's adapter is kept: form a cluster, and then use --adapter listen/],
    [["--replay=chat:*"], /is a pattern.*name each event/],
    [["--replay=connect"], /is reserved/],
    [[...REPLAY, "--retain=text"], /is already replayed or retained/],
    [["--retain=score", "--adapter=keep"], /--retain stores nothing while/],
    [["--replay="], /needs 1 to 100 bytes/],
  ];
  for (const [flags, message] of refusals) {
    const { program } = await service.spawn({ flags });
    await program.printed(message);
    assert.notEqual(await program.exited, 0);
  }
});
