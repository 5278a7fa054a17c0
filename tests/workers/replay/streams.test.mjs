// A handler that joins a room and then streams to it, as an assistant sends its answer.

import assert from "node:assert/strict";
import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { LANGUAGES } from "../../support/service/service.mjs";
import { Page, range, serviceOf, text } from "./pages.mjs";

await isolate();

/**
 * The steps of a handler that joins a room, streams to it, and then outlasts the test. An event that is delayed until
 * the handler ends therefore never arrives.
 * @param {string} room
 */
const stream = (room) => [["join", room], ...range(5).map((n) => text(n, room)), ["emit", "finished", 1, room, null], ["sleep", 60_000]];
const STREAMED = [...range(5).map((n) => ["text", n]), ["finished", 1]];

/** @param {Page} page @param {string} room */
async function ask(page, room) {
  page.socket.emit("do", stream(room));
  await page.until(() => page.events.length >= STREAMED.length);
  return page.events;
}

for (const language of LANGUAGES) {
  test(`${language}: a room without stored events delays and reorders nothing, whichever instance owns it`, async (t) => {
    const service = serviceOf(language, {}, { test: t });
    const [one, other] = await service.addMany(2);
    await service.healthy();
    for (const room of range(8).map((n) => `answer ${n}`)) {
      // Give half of the rooms an earlier member. The shard is then already subscribed to the room, so the new client's
      // join must read the room's stored events separately.
      if (room > "answer 3") await (await Page.open(one)).do(["join", room]);
      assert.deepEqual(await ask(await Page.open(one), room), STREAMED, room);
    }
    const greeted = await Page.open(one, stream("greeted").slice(0, -1));
    await greeted.until(() => greeted.events.length >= STREAMED.length);
    assert.deepEqual(greeted.events, STREAMED);
    assert.deepEqual(await (await Page.open(other, [["join", "answer 0"]])).shown("answer 0"), range(5));
    assert.doesNotMatch(one.program.output, /without its replay|without the order/);
  });

  test(`${language}: with a short replay.hold a handler that streams gets no replay, but a quick join does`, async (t) => {
    const one = await serviceOf(language, { mode: "keep", env: { STARLING_REPLAY__HOLD: "100ms" } }, { test: t }).add();
    await (await Page.open(one)).do(text("old", "answer"));
    const asker = await Page.open(one);
    asker.socket.emit("do", [["join", "answer"], text("live", "answer"), ["sleep", 1500], ["emit", "finished", 1, "answer", null]]);
    await asker.until(() => asker.events.length >= 2);
    assert.deepEqual(asker.events, [["text", "live"], ["finished", 1]]);
    assert.deepEqual(await (await Page.open(one, [["join", "answer"]])).shown("answer"), ["old", "live"]);
  });
}
