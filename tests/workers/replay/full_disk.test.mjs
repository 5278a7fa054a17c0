// Instances with `--replay` and `--retain` whose shared disk another program has filled.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdirSync, rmSync, statfsSync, symlinkSync } from "node:fs";
import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { freshFolder } from "../../support/scratch.mjs";
import { Page, range, REPLAY, RETAIN, score, serviceOf, text } from "./pages.mjs";

/** @typedef {import("../../support/service/instance.mjs").Instance} Instance */

await isolate();

const ROOMS = range(8).map((number) => `room:${number}`);
const RELEASE = { flags: [...REPLAY, ...RETAIN], readyPath: "/ready", env: { STARLING_SERVER__HEALTH_PATH: "/ready" } };
const isFailing = (/** @type {{ complaints: string[] }} */ { complaints }) => complaints.some((complaint) => complaint.includes("cannot write history"));

/**
 * Starts instances on one small disk, and stores a value in each room and in `changed`.
 * @param {import("node:test").TestContext} t @param {number} count
 */
async function onOneDisk(t, count) {
  const service = serviceOf("node", RELEASE, { test: t });
  const disk = freshFolder();
  execFileSync("mount", ["-t", "tmpfs", "-o", "size=64m", "tmpfs", disk]);
  t.after(() => execFileSync("umount", ["-l", disk]));
  const machines = await Promise.all(range(count).map(() => service.machine()));
  for (const { name, folder } of machines) {
    mkdirSync(`${disk}/${name}`);
    symlinkSync(`${disk}/${name}`, `${folder}-state`);
  }
  await service.list(...machines);
  const instances = await Promise.all(machines.map((machine) => service.admit(service.start(machine))));
  await service.healthy();
  const writer = await Page.open(instances[0]);
  await writer.do(score("outdated", "changed"), ...ROOMS.map((room) => score(room, room)));
  await writer.until(async () => (await values(instances[0])).includes("outdated"));
  const fill = () => {
    const { bavail, bsize } = statfsSync(disk);
    execFileSync("fallocate", ["-l", String(bavail * bsize), `${disk}/filler`]);
  };
  return { service, instances, writer, fill, free: () => rmSync(`${disk}/filler`) };
}

/** The values of a new client, which joins `changed` first, once it has one for each of `ROOMS`. @param {Instance} instance */
async function values(instance) {
  const page = await Page.open(instance, ["changed", ...ROOMS].map((room) => ["join", room]));
  const received = () => page.events.map(([, value]) => value);
  await page.until(() => ROOMS.every((room) => received().includes(room)));
  return received();
}

/** Sends stored events until the store of each instance has failed. @param {Page} writer @param {Instance[]} instances */
async function writeUntilFailed(writer, instances) {
  await writer.do(...range(200).map((number) => text("x".repeat(4000), `filler:${number}`)));
  for (const instance of instances) await instance.status(isFailing);
}

test("a full disk delays no event and fails no readiness, and ends only the value that it could not replace", async (t) => {
  const { service, instances, writer, fill, free } = await onOneDisk(t, 2);
  const reader = await Page.open(instances[1], [["join", "chat"]]);
  await reader.shown("chat");
  fill();
  await writeUntilFailed(writer, instances);
  assert.deepEqual(await Promise.all(instances.map((instance) => instance.isReady())), [true, true]);

  // Each line follows the arrival of the last. If each waited seconds for the store, they would outlast the wait.
  reader.socket.on("text", (line) => line < 100 && writer.socket.emit("do", [text(line + 1, "chat")], () => {}));
  await writer.do(text(1, "chat"));
  await reader.until(() => reader.texts.includes(100));

  // The successor has not received the new value, so it must learn from its peer that the stored one is outdated.
  await instances[1].stop();
  await writer.do(score("new", "changed"));
  await instances[0].program.printed(/a retained event was delivered but not stored.*StorageFull/);
  // The process would otherwise resend the new value to the successor.
  assert.equal((await instances[0].command(["restart"])).code, 0);
  const successor = await service.start(instances[1].machine).ready();
  assert.ok(!(await values(successor)).includes("outdated"));
  free();
  await successor.status((status) => !isFailing(status));
});

test("an instance that restarts on a full disk is ready, and keeps all values but the outdated one", async (t) => {
  const { service, instances: [first], writer, fill } = await onOneDisk(t, 1);
  fill();
  await writeUntilFailed(writer, [first]);
  await writer.do(score("new", "changed"));
  await first.program.printed(/a retained event was delivered but not stored.*StorageFull/);
  const second = await service.restart(first);
  await second.status(isFailing);
  assert.ok(!(await values(second)).includes("outdated"));
});
