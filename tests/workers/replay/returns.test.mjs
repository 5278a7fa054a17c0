// What a client receives under `--replay --recover` when it reconnects and gets a new session.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { freshFolder } from "../../support/scratch.mjs";
import { LANGUAGES } from "../../support/service/service.mjs";
import { pause } from "../../support/wait.mjs";
import { Page, REPLAY, serviceOf, text, toOthers } from "./pages.mjs";

await isolate();

const flags = [...REPLAY, "--recover"];

/**
 * Opens a client whose credentials change at each connect, so that it never recovers.
 * @param {import("../../support/service/instance.mjs").Instance} instance @param {unknown[][]} steps
 */
function phone(instance, steps) {
  let issued = 0;
  return Page.open(instance, undefined, { auth: (/** @type {(auth: object) => void} */ send) => send({ steps, token: issued++ }) });
}

describe("reconnecting clients", { concurrency: true }, () => {
  for (const language of LANGUAGES) {
    test(language, async (t) => {
      const service = serviceOf(language, { mode: "keep", flags }, { test: t });
      const one = await service.add();
      const writer = await Page.open(one);

      await t.test("a new session replays only the missed events, although an event that is not replayed has changed the client's offset", async () => {
        await writer.do(text(1, "inbox"));
        const page = await phone(one, [["emit", "greeting", 1, null, null], ["join", "inbox"]]);
        await writer.do(text(2, "inbox"));
        await page.until(() => page.texts.length === 2);
        await page.reconnect(one, () => writer.do(text(3, "inbox"), text(4, "inbox")));
        await page.until(() => page.texts.length >= 4);
        // The second and third reconnect replay nothing.
        for (let count = 0; count < 2; count++) await page.reconnect(one).then(() => page.do(["emit", "greeting", 1, null, null]));
        assert.deepEqual([await page.shown("inbox"), page.socket.recovered], [[1, 2, 3, 4], false]);
      });

      await t.test("a client that connects again for another room gets that room's whole replay", async () => {
        await writer.do(text("red", "red"), text("blue", "blue"));
        const page = await Page.open(one);
        for (const room of ["red", "blue"]) {
          await page.do(["join", room]);
          await page.until(() => page.texts.includes(room));
          page.socket.disconnect().connect();
        }
        await page.do(["join", "blue"]);
        assert.deepEqual(await page.shown("blue"), ["red", "blue"]);
      });

      await t.test("a client with a new socket id gets no replay of its own broadcasts to others, even those sent before its first replay", async () => {
        await writer.do(text("old", "chat"));
        const page = await phone(one, []);
        const tokens = () => page.events.filter(([name]) => name === "starling:token").length;
        await page.do(["join", "chat"], toOthers("early", "chat"));
        for (const count of [1, 2]) {
          await page.until(() => tokens() === count);
          await page.reconnect(one, () => writer.do(text(count, "chat")));
          await page.do(["join", "chat"]);
          await page.until(() => page.texts.includes(count));
          await page.do(toOthers("own", "chat"));
        }
        assert.deepEqual(page.texts, ["old", 1, 2]);
      });

      await t.test("a reconnecting client that is refused receives no event", async () => {
        const page = await phone(one, []);
        await page.reconnect(one, () => writer.do(text("secret", "closed")));
        await page.do(["join", "closed"], ["sleep", 400], ["leave", "closed"], ["join", "exit"]);
        await pause(400);
        assert.deepEqual(await page.shown("exit"), []);
      });
    });
  }

  test("a client gets each event of a quiet room once, also after a crash and after old positions are pruned from its offset", async (t) => {
    const service = serviceOf("node", { mode: "keep", flags, cwd: freshFolder() }, { test: t });
    const first = await service.add();
    await (await Page.open(first)).do(text("before", "quiet"));
    const page = await phone(first, [["join", "quiet"]]);
    await page.until(() => page.texts.length === 1);
    await service.kill(first);
    const second = await service.add();
    await page.reconnect(second);
    const inherited = async () => (await page.do(["emit", "greeting", 1, null, null]), page.socket._lastOffset.length);
    await pause(1000);
    const length = await inherited();
    await page.until(async () => (await pause(500), (await inherited()) < length));
    await page.reconnect(second, async () => (await Page.open(second)).do(text("after", "quiet")));
    assert.deepEqual(await page.shown("quiet"), ["before", "after"]);
  });
});
