// The retained events of `--retain` while the nodes that store them cannot be reached.

import assert from "node:assert/strict";
import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { LANGUAGES } from "../../support/service/service.mjs";
import { pause } from "../../support/wait.mjs";
import { Page, range, REPLAY, RETAIN, score, serviceOf, text } from "./pages.mjs";

await isolate();

/** Room names, enough of them that every instance stores the retained events of some. @param {string} stem */
const roomsOf = (stem, count = 24) => range(count).map((n) => `${stem} ${n}`);
const joining = (/** @type {string[]} */ rooms) => rooms.map((room) => ["join", room]);
const scoring = (/** @type {string[]} */ rooms, /** @type {string} */ value) => rooms.map((room) => score(value, room));

/**
 * Joins these rooms with a new client, waits for at least `count` retained events, and returns their payloads.
 * @param {import("../../support/service/instance.mjs").Instance} instance @param {string[]} rooms
 */
async function valuesIn(instance, rooms, count = rooms.length) {
  const page = await Page.open(instance, joining(rooms));
  await page.until(() => page.events.length >= count);
  await pause(1500);
  return page.events.map(([, value]) => value);
}

for (const language of LANGUAGES) {
  test(language, async (t) => {
    const service = serviceOf(language, { flags: [...RETAIN, ...REPLAY] }, { test: t });
    const [first, second, third] = await service.addMany(3);
    await service.healthy();

    await t.test("an older retained event that reaches its storing node late does not replace the newer one", async () => {
      const rooms = roomsOf("lot");
      const [seller, bidder] = [await Page.open(first), await Page.open(second, joining(rooms))];
      await third.machine.cutFrom(first.machine);
      await seller.do(...scoring(rooms, "bid"));
      await bidder.until(() => bidder.events.length === rooms.length);
      await bidder.do(...scoring(rooms, "raised"));
      await pause(300);
      await third.machine.unblock();
      await service.healthy();
      await pause(1500);
      assert.deepEqual(await valuesIn(first, rooms), rooms.map(() => "raised"));
    });

    // While the peers are paused, nothing can be stored, and the member does not receive the `text` event. So if the
    // writer's ack arrives before that event, the handler has not waited for the retained events to be stored.
    await t.test("more retained events than a link may have in flight do not block their process while the peers are paused", async () => {
      const [rooms, writer, member] = [roomsOf("game", 600), await Page.open(first), await Page.open(first, [["join", "chat"]])];
      await member.shown("chat");
      await Promise.all([second.pause(), third.pause()]);
      const steps = [text("stored", "chat"), ...scoring(rooms, "old"), ...scoring(rooms.slice(-24), "new")];
      const atAck = await writer.do(...steps).then(() => member.texts);
      await Promise.all([second.resume(), third.resume()]);
      await service.healthy();
      assert.deepEqual([atAck, await valuesIn(second, rooms.slice(-24))], [[], range(24).map(() => "new")]);
    });

    await t.test("a retained event is dropped if a newer one was delivered but lost with its instance", async () => {
      const rooms = roomsOf("match");
      const [writer, member] = [await Page.open(first), await Page.open(second, joining(rooms))];
      await writer.do(...scoring(rooms, "old"));
      await valuesIn(second, rooms);
      await third.machine.cutFrom(first.machine);
      await writer.do(...scoring(rooms, "new"));
      await member.until(() => member.events.filter(([, value]) => value === "new").length === rooms.length);
      await service.kill(first);
      await third.machine.unblock();
      // Read from a new instance, which has received neither the "old" nor the "new" events.
      const successor = await service.add();
      await service.healthy();
      await member.until(async () => !(await valuesIn(successor, rooms, 1)).includes("old"));
    });
  });
}
