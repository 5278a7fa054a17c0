// The values of `--retain` while the owners of their logs cannot be reached.

import assert from "node:assert/strict";
import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { LANGUAGES } from "../../support/service/service.mjs";
import { pause } from "../../support/wait.mjs";
import { Page, range, REPLAY, RETAIN, score, serviceOf, text } from "./pages.mjs";

await isolate();

/** Enough rooms that every instance owns some of their logs. @param {string} stem */
const roomsOf = (stem, count = 24) => range(count).map((n) => `${stem} ${n}`);
const joining = (/** @type {string[]} */ rooms) => rooms.map((room) => ["join", room]);
const scoring = (/** @type {string[]} */ rooms, /** @type {string} */ value) => rooms.map((room) => score(value, room));

/** The values that a new page has when it has `count` of them. @param {import("../../support/service/instance.mjs").Instance} instance @param {string[]} rooms */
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

    await t.test("an older value that reaches its owner late does not replace the newer one", async () => {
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

    // The stored text arrives when the pause has ended or has been noticed, and no value is stored before that.
    await t.test("more values than a link may have in flight do not hold up their process while the peers are paused", async () => {
      const [rooms, writer, member] = [roomsOf("game", 600), await Page.open(first), await Page.open(first, [["join", "chat"]])];
      await member.shown("chat");
      await Promise.all([second.pause(), third.pause()]);
      const steps = [text("stored", "chat"), ...scoring(rooms, "old"), ...scoring(rooms.slice(-24), "new")];
      const atAck = await writer.do(...steps).then(() => member.texts);
      await Promise.all([second.resume(), third.resume()]);
      await service.healthy();
      assert.deepEqual([atAck, await valuesIn(second, rooms.slice(-24))], [[], range(24).map(() => "new")]);
    });

    await t.test("a value does not outlive a newer event that was lost with its instance", async () => {
      const rooms = roomsOf("match");
      const [writer, member] = [await Page.open(first), await Page.open(second, joining(rooms))];
      await writer.do(...scoring(rooms, "old"));
      await valuesIn(second, rooms);
      await third.machine.cutFrom(first.machine);
      await writer.do(...scoring(rooms, "new"));
      await member.until(() => member.events.filter(([, value]) => value === "new").length === rooms.length);
      await service.kill(first);
      await third.machine.unblock();
      // This instance has seen neither event.
      const successor = await service.add();
      await service.healthy();
      await member.until(async () => !(await valuesIn(successor, rooms, 1)).includes("old"));
    });
  });
}
