// The rooms of `workers.history` under `starling start`: rollouts of the setting, excepted rooms, and retention.

import assert from "node:assert/strict";
import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { LANGUAGES } from "../../support/service/service.mjs";
import { Page, range, serviceOf, text } from "./pages.mjs";

await isolate();

const HISTORY = { USES_HISTORY: "1", STARLING_WORKERS__HISTORY: "chat:*" };

for (const language of LANGUAGES) {
  test(`${language}: the first instance with a pattern can use it, and the others store its events too`, async (t) => {
    const service = serviceOf(language, { flags: [] }, { test: t });
    const [old, fresh] = [await service.add(), await service.add({ env: HISTORY })];
    await service.healthy();
    const member = await Page.open(fresh, [["join", "chat:1"]]);
    await member.do(text("new", "chat:1"));
    await (await Page.open(old)).do(text("old", "chat:1"));
    await member.until(() => member.texts.length === 2);
    const late = await Page.open(fresh);
    await late.do(["joinHistory", "chat:1", 10]);
    assert.deepEqual(late.texts, ["new", "old"]);
  });

  test(`${language}: one instance`, async (t) => {
    const service = serviceOf(language, { mode: "keep", flags: [], env: HISTORY }, { test: t });
    const one = await service.add({ env: { STARLING_STORE__HISTORY__SIZE: "60" } });
    const join = async (instance, room, last) => {
      const { count, complete, trimmed } = await (await Page.open(instance)).do(["joinHistory", room, last]);
      return [count, complete, Boolean(trimmed)];
    };

    await t.test("a joining socket gets no stored event that excluded one of its rooms, however many or long their names are", { skip: language === "python" && "skip_sid names no rooms" }, async () => {
      const long = "x".repeat(2000);
      const hidden = [...range(40).map(() => "customers"), long, [...range(300).map(String), "customers"]];
      await (await Page.open(one)).do(text("public", "chat:7"), ...hidden.map((except) => text("note", "chat:7", except)));
      const customer = await Page.open(one);
      await customer.do(["join", "customers"], ["join", long], ["joinHistory", "chat:7", 1]);
      assert.deepEqual(customer.texts, ["public"]);
      assert.deepEqual(await join(one, "chat:7", 50), [43, true, false]);
      await customer.do(text("own", "chat:8", customer.socket.id), ["joinHistory", "chat:8", 1]);
      assert.deepEqual(customer.texts, ["public", "own"]);
    });

    await t.test("a reply shows that retention has dropped requested events", async () => {
      const writer = await Page.open(one);
      await writer.do(...range(70).map((n) => text(n, "chat:full")));
      assert.deepEqual([await join(one, "chat:full", 65), await join(one, "chat:full", 60)], [[60, true, true], [60, true, false]]);
      assert.deepEqual(await writer.do(["read", "chat:full", 65]), { trimmed: true });
      assert.deepEqual(await join(one, "chat:empty", 5), [0, true, false]);

      const brief = await service.add({ env: { STARLING_STORE__HISTORY__TTL: "1s" } });
      await (await Page.open(brief)).do(text("expires", "chat:brief"));
      await writer.until(async () => (await join(brief, "chat:brief", 5))[0] === 0);
      assert.equal((await join(brief, "chat:brief", 5))[2], true);
    });
  });
}
