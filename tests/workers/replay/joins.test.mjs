// Which events `--replay` stores, and which joins receive them, on one instance of each language.

import assert from "node:assert/strict";
import { after, afterEach, before, describe, test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { LANGUAGES } from "../../support/service/service.mjs";
import { pause } from "../../support/wait.mjs";
import { Page, range, REPLAY, serviceOf, text, toOthers } from "./pages.mjs";

await isolate();

for (const language of LANGUAGES) {
  describe(language, () => {
    const service = serviceOf(language, { mode: "keep", env: { STARLING_WORKERS__HISTORY: "own:*" } });
    let one;
    before(async () => (one = await service.add()));
    afterEach(() => one.disconnectClients());
    after(() => service.close());
    const send = async (...steps) => (await Page.open(one)).do(...steps);

    test("a join receives the last 100 named events unchanged, after its ack", async () => {
      const values = [...range(120), Buffer.from("binary")];
      await send(...values.flatMap((value) => [text(value, "last"), ["emit", "typing", 1, "last", null]]), text("no", "another"));
      const page = await Page.open(one, undefined, { transports: ["polling"] });
      const atAck = await new Promise((resolve) => page.socket.emit("do", [["join", "last"], ["sleep", 600]], () => resolve(page.texts)));
      await page.shown("last");
      assert.deepEqual([atAck, page.events.slice(0, -1)], [[], values.slice(-100).map((value) => ["text", value])]);
    });

    test("a namespace's events follow the admission, also those that excepted their sender", async () => {
      const sender = await Page.open(one, undefined, { namespace: "/other" });
      await sender.do(text("all"), toOthers("others"));
      assert.deepEqual(await (await Page.open(one, undefined, { namespace: "/other" })).shown(), ["all", "others"]);
      assert.deepEqual(await sender.shown(), ["all"]);
    });

    test("an event that the connection handler sends to the room follows the replay, and delays only the room's later events", async () => {
      await send(text("old", "greeted"));
      const note = (/** @type {string} */ name) => ["emit", name, 1, "greeted", null];
      const page = await Page.open(one, [["join", "greeted"], note("earlier"), text("hello", "greeted"), note("later")]);
      await page.shown("greeted");
      assert.deepEqual(page.events.slice(0, -1), [["earlier", 1], ["text", "old"], ["text", "hello"], ["later", 1]]);
    });

    test("while a replay delays a room's event, later events for that room wait too, but an ack and other events do not", async () => {
      await send(text("old", "board"));
      const page = await Page.open(one);
      const steps = [["join", "board"], ["join", "aside"], text("slip", "board"), ["emit", "withdrawn", 1, ["board", "other"], null]];
      const unrelated = [["emit", "direct", 1, page.socket.id, null], ["emit", "aside", 1, "aside", null]];
      const atAck = await new Promise((resolve) => page.socket.emit("do", [...steps, ...unrelated], () => resolve([...page.events])));
      await page.shown("board");
      assert.deepEqual([atAck, page.events.slice(2, -1)], [[["direct", 1], ["aside", 1]], [["text", "old"], ["text", "slip"], ["withdrawn", 1]]]);
    });

    test("an event for several rooms arrives once, after the events that the replay of any of them has delayed", async () => {
      const rooms = ["left", "right"];
      await send(...rooms.map((room) => text(`old ${room}`, room)));
      const page = await Page.open(one);
      // A replay waits for the handler that joined. The second handler sleeps, so "left" is replayed before "right".
      await page.do(["join", "left"], text("slip left", "left"));
      await page.do(["join", "right"], text("slip right", "right"), ["emit", "withdrawn", "both", rooms, null], ["sleep", 600]);
      await page.shown("right");
      assert.deepEqual(page.events.slice(0, -1).map(([, value]) => value), ["old left", "slip left", "old right", "slip right", "both"]);
    });

    test("the connection handler's events for a room keep their order after the replay, even with a direct event between them", async () => {
      await send(text("old", "hall"));
      const withdraw = (/** @type {string | string[]} */ to) => ["emit", "withdrawn", [to].flat().length, to, null];
      const page = await Page.open(one, [["join", "hall"], text("slip", "hall"), ["direct", "welcome"], withdraw("hall"), withdraw(["hall", "other"])]);
      await page.shown("hall");
      assert.deepEqual(page.events.slice(0, -1), [["direct", "welcome"], ["text", "old"], ["text", "slip"], ["withdrawn", 1], ["withdrawn", 2]]);
    });

    for (const kind of ["task", "timer", ...(language === "python" ? ["thread"] : [])]) {
      test(`a client that a ${kind} removes from the room after its join gets no replay, and one that stays does`, async () => {
        await send(text("secret", kind));
        const [join, check] = [["join", kind], (/** @type {unknown[][]} */ ...steps) => [kind, 800, steps]];
        const refusal = check(["leave", kind], ["join", "exit"], text({ sentinel: kind }, "exit"));
        const visit = async (/** @type {unknown[][]} */ steps) => Page.open(one).then((page) => page.do(...steps).then(() => page));
        const refused = await Promise.all([visit([join, refusal]), visit([refusal, join]), visit([["sleep", 20], join, refusal]), Page.open(one, [join, refusal])]);
        const admitted = await visit([join, check()]);
        await admitted.until(() => admitted.texts.length > 0);
        for (const page of refused) await page.until(() => page.events.length > 0);
        assert.deepEqual([admitted, ...refused].map((page) => page.texts), [["secret"], [], [], [], []]);
      });
    }

    test("a join gets its replay although its handler has started a long-running task", async () => {
      await send(text("old", "endless"));
      const page = await Page.open(one);
      await page.do(["join", "endless"], ["task", 60_000, []]);
      assert.deepEqual(await page.shown("endless"), ["old"]);
    });

    test("only a join that makes the socket a member for good has a replay", async () => {
      await send(text("old", "again"));
      const page = await Page.open(one);
      await page.do(["join", "again"], ["leave", "again"], ["join", "again"]);
      assert.deepEqual(await page.shown("again"), ["old"]);
      await page.do(["join", "again"]);
      assert.deepEqual(await page.shown("again"), ["old"]);
      await page.do(["leave", "again"], ["join", "again"]);
      assert.deepEqual(await page.shown("again"), ["old", "old"]);
    });

    for (const refusal of ["leave", "closeRoom", "disconnect"]) {
      test(`a visitor that a slow handler refuses by ${refusal} receives only the live events`, async () => {
        await send(text("secret", refusal));
        const page = await Page.open(one);
        const last = refusal === "disconnect" ? [[refusal]] : [[refusal, refusal], ["sleep", 1], ["join", "exit"], text({ sentinel: -1 }, "exit")];
        page.socket.emit("do", [["join", refusal], text("live", refusal), ["sleep", 700], ...last]);
        await page.until(() => !page.socket.connected || page.events.some(([, value]) => value.sentinel));
        assert.deepEqual(page.texts, ["live"]);
      });
    }

    test("a handler that does not finish costs the replay, but no live event", async () => {
      await send(text("old", "slow"));
      const page = await Page.open(one);
      page.socket.emit("do", [["join", "slow"], text("live", "slow"), ["sleep", 60_000]]);
      await page.until(() => page.texts.length > 0);
      assert.deepEqual(page.texts, ["live"]);
      await one.program.printed(/without its replay.*slow_handler/);
    });

    test("events with a narrower audience than the room are only delivered, and each reason is logged once", async () => {
      const [member, a, b] = await Promise.all([Page.open(one, [["join", "narrow"]]), Page.open(one), Page.open(one)]);
      await member.shown("narrow");
      const excepted = [a.socket.id, "twenty-letters-room1", [a.socket.id, b.socket.id]];
      const steps = [text(0, member.socket.id), text(1, ["narrow", "wide"]), ...excepted.map((except, n) => text(2 + n, "narrow", except))];
      await send(...steps, ...steps);
      assert.deepEqual(await member.shown("narrow"), [...range(5), ...range(5)]);
      assert.deepEqual(await (await Page.open(one, [["join", "narrow"]])).shown("narrow"), []);
      const reasons = [...one.program.output.matchAll(/"text" is delivered but not stored for replay when it (.*)/g)].map(([, why]) => why);
      assert.deepEqual(reasons, ["is sent to one socket", "is sent to several rooms", "excepts more than its sender"]);
    });

    test("`except` with a room name that looks like a socket id excludes that room's members only in Node.js", async () => {
      const member = await Page.open(one, [["join", "lookalike"], ["join", "twenty-letters-room2"]]);
      await member.shown("lookalike");
      await send(text("skipped", "lookalike", "twenty-letters-room2"));
      assert.deepEqual(await member.shown("lookalike"), language === "node" ? [] : ["skipped"]);
    });

    test("a room of workers.history has no replay", async () => {
      await send(text("old", "own:1"));
      assert.deepEqual(await (await Page.open(one, [["join", "own:1"]])).shown("own:1"), []);
    });

    test("a reconnect repeats nothing and leaves auth as it is, and a later join has its replay", async () => {
      await send(text("old", "back"), text("elsewhere", "later"));
      const auth = { steps: [["join", "back"]], name: 'a "pid"' };
      const page = await Page.open(one, undefined, { auth });
      await page.shown("back");
      for (const own of [{}, { offset: 7 }]) {
        Object.assign(auth, own);
        await page.reconnect(one);
        assert.deepEqual([await page.shown("back"), await page.do(["auth"]), page.socket.recovered], [["old"], auth, false]);
      }
      // A join by a handler that begins within five seconds of a reconnect counts as a rejoin, and repeats no event.
      await pause(2500);
      await page.do(["leave", "back"], ["sleep", 2700], ["join", "back"]);
      assert.deepEqual(await page.shown("back"), ["old"]);
      await page.do(["join", "later"]);
      assert.deepEqual(await page.shown("later"), ["old", "elsewhere"]);
    });

    test("an application's own pid is not touched", async () => {
      await send(text("old", "player"));
      const auth = { steps: [["join", "player"]], pid: "player 7" };
      const page = await Page.open(one, undefined, { auth });
      assert.deepEqual(await page.shown("player"), ["old"]);
      await page.reconnect(one);
      assert.deepEqual(await page.do(["auth"]), auth);
    });

    test("a client can reconnect after an event that ends in a string above the largest request", async () => {
      const page = await Page.open(one, [["join", "large"]]);
      await page.do(["large", "large"]);
      await page.reconnect(one);
      await page.do(["large", page.socket.id]);
      await page.reconnect(one);
      assert.deepEqual(page.events.map(([name]) => name), ["large", "starling:nothing", "large", "starling:nothing"]);
    });

    test("with --recover a page misses and repeats nothing, and does not recover past a withheld event", async () => {
      const recovering = await service.add({ flags: [...REPLAY, "--recover"] });
      const writer = await Page.open(recovering);
      await writer.do(text("old", "kept"));
      const page = await Page.open(recovering, [["join", "kept"]]);
      await page.shown("kept");
      await page.reconnect(recovering, () => writer.do(text("missed", "kept"), text("news")));
      assert.deepEqual([await page.shown("kept"), page.socket.recovered], [["old", "missed", "news"], true]);

      page.socket.emit("do", [["join", "held"], text("withheld", "held"), ["emit", "overtaking", 1, "kept", null], ["sleep", 2000]]);
      await page.until(() => page.events.some(([name]) => name === "overtaking"));
      await page.reconnect(recovering);
      const withheld = page.socket.recovered ? ["withheld"] : [];
      assert.deepEqual(await page.shown("kept"), ["old", "missed", "news", ...withheld]);
    });
  });
}
