// `--replay` in a cluster: joins of a busy room, jobs, a paused machine, and deploys that add or remove the flag.

import assert from "node:assert/strict";
import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { LANGUAGES, script } from "../../support/service/service.mjs";
import { pause } from "../../support/wait.mjs";
import { beside, Page, range, REPLAY, serviceOf, text } from "./pages.mjs";

await isolate();

test("three instances in two languages", async (t) => {
  const service = serviceOf("node", { env: { STARLING_REPLAY__LAST: "5000" } }, { test: t });
  await Promise.all([service.addMany(2), service.add({ command: script("python", beside("server")) })]);
  await service.healthy();
  const all = service.instances;

  await t.test("joiners of a busy room receive every event once, and in one order", async () => {
    const writers = await Promise.all(all.map((instance) => Page.open(instance)));
    const [sent, pages] = [[], []];
    const writing = writers.map(async (writer) => {
      while (pages.length < 18) await Promise.all([writer.do(text(sent.push(sent.length) - 1, "busy")), pause(20)]);
    });
    for (const index of range(18)) {
      const page = await Page.open(all[index % 3]);
      await page.do(["join", "busy"], ["sleep", 50]);
      pages.push(page);
    }
    await Promise.all(writing);
    for (const page of pages) await page.until(() => page.texts.length >= sent.length);
    assert.deepEqual(pages[0].texts.toSorted((a, b) => a - b), sent);
    for (const page of pages) assert.deepEqual(await page.shown("busy"), pages[0].texts);
  });

  await t.test("the events of emitters are replayed", async () => {
    for (const language of LANGUAGES) {
      const { code, output } = await service.runJob({ command: [...script(language, beside("../cluster/job")), language] });
      assert.equal(code, 0, output);
    }
    for (const instance of all) assert.deepEqual(await (await Page.open(instance)).shown(), LANGUAGES);
  });

  // A link has 256 joins with history in flight. The ack must come within the 5 s after which a replay is given up.
  await t.test("the ack of 300 joins does not wait for a paused machine, and the replays follow", async () => {
    const [rooms, [first, , paused]] = [range(300).map((n) => `room ${n}`), all];
    const page = await Page.open(first, undefined, { namespace: "/other" });
    await page.do(...rooms.slice(0, 30).map((room) => text(room, room)));
    await page.until(async () => JSON.parse((await first.command(["history", "list", "--namespace=/other", "--json"])).stdout).rooms.length === 30);
    await paused.pause();
    const atAck = await new Promise((resolve) => page.socket.emit("do", rooms.map((room) => ["join", room]), () => resolve(page.texts)));
    await paused.resume();
    await page.until(() => page.texts.length >= 30);
    assert.deepEqual([atAck, page.texts.toSorted()], [[], rooms.slice(0, 30).toSorted()]);
  });
});

for (const language of LANGUAGES) {
  test(`${language}: rolling deploys turn the flag on and off, and no page repeats or misses an event`, async (t) => {
    const service = serviceOf(language, { flags: [] }, { test: t });
    await service.addMany(2);
    const steps = [["join", "lobby"]];
    const pages = await Promise.all(service.instances.map((instance) => Page.open(instance, steps)));
    const sent = [];
    async function roll(flags) {
      for (const [index, old] of service.instances.entries()) {
        const successor = await service.add({ flags });
        await service.healthy();
        await (await Page.open(successor)).do(text(sent.push(sent.length) - 1, "lobby"));
        for (const page of pages) await page.until(() => page.texts.length >= sent.length);
        await pages[index].reconnect(successor, () => service.stop(old).then(() => service.healthy()));
        assert.deepEqual([await pages[index].shown("lobby"), await pages[index].do(["auth"])], [sent, { steps }]);
      }
    }
    await roll(REPLAY);
    await service.instances[0].program.printed(/"text" is not stored or replayed until all instances have it/);
    await pages[0].until(async () => {
      await pages[0].do(text("stored", "probe"));
      return (await (await Page.open(service.instances[1], [["join", "probe"]])).shown("probe")).includes("stored");
    });
    await roll([]);
  });
}
