// `--retain` in a cluster: joins that race with events, recovery, emitters, and deploys that add or remove the flag.

import assert from "node:assert/strict";
import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { LANGUAGES, script } from "../../support/service/service.mjs";
import { pause } from "../../support/wait.mjs";
import { beside, Page, range, RETAIN, score, serviceOf, valuesOf } from "./pages.mjs";

await isolate();

test("instances in two languages", async (t) => {
  const service = serviceOf("node", { flags: [...RETAIN, "--retain", "text", "--recover"] }, { test: t });
  const all = await Promise.all([service.add(), service.add({ command: script("python", beside("server")) })]);
  await service.healthy();

  await t.test("a client that joins during a series of events ends with the newest, and never gets an older after a newer one", async () => {
    const writers = await Promise.all(all.map((instance) => Page.open(instance)));
    await Promise.all(range(12).map(async (index) => {
      const [room, writer, page] = [`race ${index}`, writers[index % 2], await Page.open(all[(index >> 1) % 2])];
      await writer.do(score(0, room));
      await Promise.all([writer.do(...range(20, 1).flatMap((n) => [score(n, room), ["sleep", index * 2]])), pause(index * 30).then(() => page.do(["join", room]))]);
      await page.until(() => page.events.at(-1)?.[1] === 20);
      await pause(500);
      const values = page.events.map(([, value]) => value);
      assert.deepEqual(values, values.toSorted((a, b) => a - b));
    }));
  });

  await t.test("a recovered client receives the retained events that it has missed", async () => {
    const [writer, page] = [await Page.open(all[1]), await Page.open(all[0], [["join", "kept"]])];
    await writer.do(score(1, "kept"));
    await page.until(() => page.events.length === 1);
    await page.reconnect(all[0], () => writer.do(score(2, "kept"), score(3, "kept")));
    await page.until(() => page.events.length >= 3);
    assert.deepEqual([page.events.map(([, value]) => value), page.socket.recovered], [[1, 2, 3], true]);
    assert.doesNotMatch(service.output, /gives no replay/);
  });

  await t.test("the events of emitters are retained", async () => {
    for (const language of LANGUAGES) {
      const { code, output } = await service.runJob({ command: [...script(language, beside("../cluster/job")), language] });
      assert.equal(code, 0, output);
      for (const instance of all) assert.deepEqual(await valuesOf(instance, "none"), [language]);
    }
  });
});

test("rolling deploys turn --retain on and off, and no client misses an event or gets a stale one", async (t) => {
  const service = serviceOf("node", { flags: ["--replay", "score"] }, { test: t });
  await service.addMany(2);
  let sent = 0;
  /** Sends one event from each instance to a member on each. */
  async function broadcast() {
    await service.healthy();
    const pages = await Promise.all(service.instances.map((instance) => Page.open(instance, [["join", "final"]])));
    for (const writer of pages) {
      await writer.do(score(++sent, "final"));
      for (const page of pages) await page.until(() => page.events.some(([, value]) => value === sent));
    }
  }
  const isRetained = async (/** @type {string} */ room) => {
    const page = await Page.open(service.instances[0]);
    await page.until(async () => (await page.do(score("probe", room)), (await valuesOf(service.instances[1], room)).length > 0));
  };
  for (const old of service.instances) await service.replace(old, { flags: RETAIN }).then(broadcast);
  await isRetained("first");
  await broadcast();
  await service.replace(service.instances[0], { flags: RETAIN });
  assert.deepEqual(await valuesOf(service.instances[1], "final"), [sent]);

  const plain = await service.add({ flags: [] });
  await service.instances[0].program.printed(/"score" has no values until all instances have it/);
  await broadcast();
  await service.stop(plain);
  await isRetained("second");
  await service.add({ flags: RETAIN });
  await service.healthy();
  for (const instance of service.instances) assert.deepEqual(await valuesOf(instance, "final"), []);
  assert.doesNotMatch(service.output, /without the order/);
});
