// Which joins receive the retained events ("values") of `--retain`, and the operator's commands for them, on one
// instance.

import assert from "node:assert/strict";
import { join } from "node:path";
import { describe, test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { freshFolder } from "../../support/scratch.mjs";
import { LANGUAGES } from "../../support/service/service.mjs";
import { pause } from "../../support/wait.mjs";
import { Page, range, REPLAY, RETAIN, score, serviceOf, text, valuesOf } from "./pages.mjs";

await isolate();

/** @param {number} value @param {string | null} room */
const clock = (value, room) => ["emit", "clock", value, room, null];

describe("retained events", { concurrency: true }, () => {
  for (const language of LANGUAGES) {
    test(language, async (t) => {
      const one = await serviceOf(language, { mode: "keep", flags: [...RETAIN, ...REPLAY] }, { test: t }).add();
      const writer = await Page.open(one);

      await t.test("every join and reconnect brings the newest event of each name, oldest first", async () => {
        await writer.do(score("1:0", "final"), score("2:0", "final"), score("0:7", "friendly"), ["sleep", 5], ...range(300).map((n) => clock(n, "final")));
        const page = await Page.open(one, [["join", "final"]]);
        await page.until(() => page.events.length >= 2);
        await page.reconnect(one, () => writer.do(score("2:1", "final")));
        await page.until(() => page.events.length >= 4);
        assert.deepEqual(page.events, [["score", "2:0"], ["clock", 299], ["clock", 299], ["score", "2:1"]]);
      });

      await t.test("a namespace retains events too, and a client can get both a replay and retained events", async () => {
        await (await Page.open(one, undefined, { namespace: "/other" })).do(score("all"), text("line"));
        const page = await Page.open(one, undefined, { namespace: "/other" });
        await page.until(() => page.events.length >= 2);
        assert.deepEqual(page.events.toSorted(), [["score", "all"], ["text", "line"]]);
      });

      await t.test("a live event is not delayed, and no older retained event of that name follows it", async () => {
        await writer.do(clock(1, "live"), ["sleep", 5], score("0:0", "live"));
        const page = await Page.open(one);
        const atAck = await new Promise((resolve) => page.socket.emit("do", [["join", "live"], clock(2, "live")], () => resolve([...page.events])));
        await page.until(() => page.events.length >= 2);
        assert.deepEqual([atAck, page.events], [[["clock", 2]], [["clock", 2], ["score", "0:0"]]]);
      });

      await t.test("an event is retained even if it is for several rooms, for all but its sender, or volatile", async () => {
        const ways = { several: score("new", ["several", "second"]), others: ["others", "score", "new", "others"], ...(language === "node" && { volatile: ["volatile", "score", "new", "volatile"] }) };
        const rooms = [...Object.keys(ways), "second"];
        await writer.do(...rooms.map((room) => score("old", room)), ...Object.values(ways), score("direct", writer.socket.id));
        assert.deepEqual(await Promise.all(rooms.map((room) => valuesOf(one, room))), rooms.map(() => ["new"]));
      });

      await t.test("an event that cannot be retained clears the retained event of its name, until the next one", async () => {
        const user = (await Page.open(one)).socket.id;
        const ways = { user: ["emit", "score", "new", "user", user], acks: ["withAck", "score", "new", "acks"], local: ["local", "score", "new", "local"], large: ["large", "large", "score"] };
        const rooms = Object.keys(ways);
        await writer.do(...rooms.map((room) => score("old", room)), ["sleep", 100], ...Object.values(ways));
        assert.deepEqual(await Promise.all(rooms.map((room) => valuesOf(one, room))), rooms.map(() => []));
        await writer.do(...rooms.map((room) => score("next", room)));
        assert.deepEqual(await Promise.all(rooms.map((room) => valuesOf(one, room))), rooms.map(() => ["next"]));
      });

      await t.test("the retained events of several rooms arrive oldest first and once each, and a newer live event is repeated after them", async () => {
        const rooms = range(8).map((n) => `table ${(n * 5) % 8}`);
        await writer.do(...rooms.map((room, n) => score(n, room)), score("both", ["left", "right"]));
        const joins = [...rooms.toSorted(), "left", "right"].map((room) => ["join", room]);
        const [page, other] = [await Page.open(one, joins), await Page.open(one)];
        await page.until(() => page.events.length >= 9);
        assert.deepEqual(page.events.map(([, value]) => value), [...range(8), "both"]);
        await other.do(["join", "left"], ["join", "hand"], score("live", "hand"));
        await other.until(() => other.events.length >= 3);
        assert.deepEqual(other.events.map(([, value]) => value), ["live", "both", "live"]);
      });

      await t.test("a client ends with the newest event, although an older one of another room has waited for a replay", async () => {
        await writer.do(text("old", "match"));
        const page = await Page.open(one);
        await page.do(["join", "match"], ["join", "news"], ["sleep", 100], text("new", "match"), score("1:0", "match"), score("2:0", "news"));
        await page.until(() => page.events.some(([, value]) => value === "1:0"));
        await pause(500);
        assert.deepEqual([page.texts, page.events.at(-1)], [["old", "new"], ["score", "2:0"]]);
      });

      await t.test("a client that a slow handler removes from the room again gets no retained event", async () => {
        await writer.do(score("secret", "closed"), score("public", "open"));
        const page = await Page.open(one);
        await page.do(["join", "closed"], ["sleep", 600], ["leave", "closed"], ["join", "open"]);
        await page.until(() => page.events.length > 0);
        await pause(300);
        assert.deepEqual(page.events, [["score", "public"]]);
      });
    });
  }

  test("a repeated publish with an idempotency key does not replace a newer retained event", async (t) => {
    const env = { STARLING_SERVER__ADMIN_LISTEN: "127.0.0.1:3001", STARLING_ADMIN__OPEN: "true" };
    const one = await serviceOf("node", { mode: "keep", flags: RETAIN, env }, { test: t }).add();
    // Publish concurrently, so that some events are superseded before they are stored.
    const publish = async (/** @type {number[]} */ numbers) => {
      const call = `fetch("http://127.0.0.1:3001/api/publish", { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify({ room: "keyed", event: "score", args: [n], id: "key " + n }) })`;
      const { stdout } = await one.machine.run([process.execPath, "-e", `Promise.all([${numbers}].map((n) => ${call})).then((all) => console.log(all.every(({ ok }) => ok)))`]);
      assert.equal(stdout.trim(), "true");
    };
    for (const numbers of [range(100), [100], range(100)]) await publish(numbers);
    assert.deepEqual(await valuesOf(one, "keyed"), [100]);
  });

  test("retained events come from the HTTP API too, survive a restart, and are listed, backed up and erased with their room", async (t) => {
    const env = { STARLING_SERVER__ADMIN_LISTEN: "127.0.0.1:3001" };
    const service = serviceOf("node", { mode: "keep", flags: RETAIN, cwd: freshFolder(), env }, { test: t });
    const first = await service.add();
    await (await Page.open(first)).do(score("1:0", "a"), score("2:0", "a"), clock(9, "a"));
    const published = await first.command(["publish", "b", "score", '"0:7"']);
    assert.equal(published.code, 0, published.output);
    assert.deepEqual(await valuesOf(first, "b"), ["0:7"]);

    const second = await service.restart(first, { flags: ["--retain", "score"] });
    const history = async (/** @type {typeof first} */ instance, /** @type {string[]} */ ...words) => {
      const { code, stdout, output } = await instance.command(["history", ...words, "--json"]);
      assert.equal(code, 0, output);
      return JSON.parse(stdout);
    };
    // Room `b` counts two events, because a publish over the HTTP API is stored both as the room's retained event and
    // in its ordinary history.
    const listed = async () => (await history(second, "list")).rooms.filter(({ room }) => !room.startsWith("marker")).map(({ room, events, retained }) => `${room} ${events} ${retained.toSorted()}`);
    assert.deepEqual([await valuesOf(second, "a"), await listed()], [["2:0"], ["a 2 clock,score", "b 2 score"]]);
    const backup = join(freshFolder(), "backup");
    await history(second, "backup", backup);
    assert.deepEqual([await history(second, "erase", "a"), await listed(), await valuesOf(second, "a")], [{ rooms: 1, events: 2 }, ["b 2 score"], []]);

    // The second run did not retain `clock`.
    const third = await service.restart(second, { flags: RETAIN });
    assert.deepEqual(third.program.output.match(/the earlier values of \S+ are dropped/g), ['the earlier values of "clock" are dropped']);

    const fresh = await service.add({ cwd: freshFolder() });
    await history(fresh, "restore", backup);
    assert.deepEqual((await valuesOf(fresh, "a")).toSorted(), ["2:0", 9]);
  });
});
