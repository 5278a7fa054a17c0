// The space that a history's files take: only what clients can read, and on a tmpfs no more than the memory budget.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { describe, test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { sum } from "../../support/report.mjs";
import { freshFolder } from "../../support/scratch.mjs";
import { WAIT_MS } from "../../support/service/service.mjs";
import { until } from "../../support/wait.mjs";
import { Page, range, serviceOf, text } from "./pages.mjs";

await isolate();

const MIB = 2 ** 20;

/** @param {string} folder */
const bytesIn = (folder) => sum(readdirSync(folder, { recursive: true }).map((name) => statSync(join(folder, name), { throwIfNoEntry: false })?.size ?? 0));

/** Sends numbered events of `bytes` each to a room. @param {Page} page @param {string} room @param {number} count @param {number} bytes */
async function fill(page, room, count, bytes) {
  for (let first = 0; first < count; first += 10) await page.do(...range(10, first).map((number) => text(`${number} `.padEnd(bytes), room)));
}

describe("a history's files", { concurrency: true }, () => {
  test("lose the events beyond a room's size without being full", async (t) => {
    const folder = freshFolder();
    const instance = await serviceOf("node", { mode: "keep", env: { STARLING_STORE__DIR: folder, STARLING_WORKERS__HISTORY: "archive", STARLING_STORE__HISTORY__SIZE: "100" } }, { test: t }).add();
    const writer = await Page.open(instance);
    for (const room of ["board", "archive"]) await fill(writer, room, 1000, 4000);
    const shown = await (await Page.open(instance, [["join", "board"]])).shown("board");
    assert.deepEqual(shown.map((value) => parseInt(value)), range(100, 900));
    await until(() => bytesIn(folder) < 3 * MIB, WAIT_MS, () => `${bytesIn(folder)} bytes to shrink`);
  });

  test("stay within the memory limit on a tmpfs, where the largest room is shortened first", async (t) => {
    const folder = freshFolder();
    execFileSync("mount", ["-t", "tmpfs", "tmpfs", folder]);
    const env = { STARLING_STORE__DIR: folder, STARLING_LIMITS__MEMORY_BYTES: "256MiB", STARLING_REPLAY__LAST: "1000" };
    const instance = await serviceOf("node", { mode: "keep", env }, { test: t }).add();
    t.after(() => execFileSync("umount", ["--lazy", folder]));
    const writer = await Page.open(instance, [text("quiet", "lobby")]);
    await fill(writer, "board", 1000, 90_000);
    await instance.program.printed(/the memory for history is full/);
    await until(() => bytesIn(folder) <= 64 * MIB, WAIT_MS, () => `${bytesIn(folder)} bytes to shrink`);
    assert.deepEqual(await (await Page.open(instance, [["join", "lobby"]])).shown("lobby"), ["quiet"]);
  });
});
