// What a page receives under `--replay` when it disconnects and connects its socket between views.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { LANGUAGES } from "../../support/service/service.mjs";
import { Page, serviceOf, text } from "./pages.mjs";

await isolate();

/** Connects the page's socket anew, joins a room, and returns all texts that the page has received. */
async function view(page, room) {
  page.socket.disconnect().connect();
  await page.do(["join", room]);
  return page.shown(room);
}

describe("a page with one socket for several views", { concurrency: true }, () => {
  for (const language of LANGUAGES) {
    test(language, async (t) => {
      const service = serviceOf(language, { mode: "keep" }, { test: t });
      const one = await service.add();
      await (await Page.open(one)).do(text("all"), ...["red", "blue", "green"].map((room) => text(room, room)));

      await t.test("only a room that the page has not had gets its replay, also after a deploy", async () => {
        const page = await Page.open(one);
        assert.deepEqual(await page.shown(null), ["all"]);
        assert.deepEqual(await view(page, "red"), ["all", "red"]);
        await page.do(["leave", "red"]);
        for (const room of ["blue", "blue", "red"]) assert.deepEqual(await view(page, room), ["all", "red", "blue"]);
        await page.reconnect(one, () => one.command(["restart"]));
        await page.do(["join", "blue"], ["join", "green"]);
        assert.deepEqual(await page.shown("green"), ["all", "red", "blue", "green"]);
      });

      await t.test("a page that was refused has not had the room", async () => {
        const page = await Page.open(one);
        await page.shown(null);
        await page.do(["join", "red"], ["leave", "red"]);
        assert.deepEqual(await view(page, "red"), ["all", "red"]);
      });
    });
  }

  test("another instance knows the page's rooms, and repeats nothing after the first one was killed", async (t) => {
    const service = serviceOf("node", { mode: "mesh" }, { test: t });
    const [first, second, third] = await service.addMany(3);
    await service.healthy();
    await (await Page.open(third)).do(text("red", "red"), text("blue", "blue"));
    const page = await Page.open(first, [["join", "red"]]);
    assert.deepEqual(await page.shown("red"), ["red"]);
    await page.reconnect(second, () => service.healthy());
    await page.do(["join", "blue"]);
    assert.deepEqual(await page.shown("blue"), ["red", "blue"]);
    await service.kill(second);
    await page.reconnect(first);
    await page.do(["join", "blue"]);
    assert.deepEqual(await page.shown("blue"), ["red", "blue"]);
  });
});
