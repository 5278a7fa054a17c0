// `cargo xtask trial backup-restore`: backs up three nodes and restores the file to five, both under load. Exits 0 if every
// room then has its messages once, in order and with their times, and no process exceeded its memory limit.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { items, publish } from "../support/api.mjs";
import { backup, restore } from "../support/backup.mjs";
import { range } from "../support/client.mjs";
import { startCluster } from "../support/cluster.mjs";
import { discard } from "../support/configured.mjs";
import { folder } from "../support/scratch.mjs";
import { pause } from "../support/wait.mjs";

const option = (value) => ({ type: "string", default: value });
const { values } = parseArgs({ options: { megabytes: option("2000"), bytes: option("20000"), rooms: option("500") } });
const [MEGABYTES, BYTES, ROOMS] = [values.megabytes, values.bytes, values.rooms].map(Number);
const PER_ROOM = Math.ceil((MEGABYTES * 1e6) / BYTES / ROOMS);
const [COMMAND_MIB_MAX, NODE_MIB_MAX] = [128, 512];
const SETTINGS = {
  STARLING_STORE__HISTORY__SIZE: "100000",
  STARLING_STORE__HISTORY__TTL: "24h",
  STARLING_STORE__MAX_BYTES: `${2 * MEGABYTES + 512}MiB`,
};
const rooms = range(0, ROOMS).map((n) => `room-${n}`);
const busyRooms = rooms.filter((_, n) => n % 10 === 0);
const text = (room, n) => `${room}#${n};`.padEnd(BYTES, `${n},`);

/** The highest resident memory of a process so far; 0 after its end, or without `/proc`. */
function peakMiB(pid) {
  try {
    return Math.round(readFileSync(`/proc/${pid}/status`, "utf8").match(/VmHWM:\s*(\d+)/)[1] / 1024);
  } catch {
    return 0;
  }
}

async function eachRoom(visit) {
  const queue = rooms.entries();
  await Promise.all(range(0, 8).map(async () => {
    for (const [n, room] of queue) await visit(room, n);
  }));
}

/** Publishes to the busy rooms until the command ends. Returns the new messages of each room. */
async function underLoad(name, nodes, command) {
  const [start, sent, latencies] = [performance.now(), new Map(busyRooms.map((room) => [room, []])), []];
  let [isRunning, commandMiB] = [true, 0];
  const sampler = setInterval(() => (commandMiB = Math.max(commandMiB, peakMiB(command.child.pid))), 50).unref();
  const publishers = [...sent].map(async ([room, list], n) => {
    while (isRunning) {
      const began = performance.now();
      list.push(`${name} ${list.length}`);
      await publish(nodes[n % nodes.length], room, list.slice(-1));
      latencies.push(performance.now() - began);
      await pause(400 * Math.random());
    }
  });
  const summary = await command.finally(() => (isRunning = false));
  const seconds = (performance.now() - start) / 1000;
  clearInterval(sampler);
  await Promise.all(publishers);
  const nodeMiB = Math.max(...nodes.map(({ pid }) => peakMiB(pid)));
  const p99 = latencies.sort((a, b) => a - b)[Math.floor(latencies.length * 0.99)];
  console.log(
    `${name}: ${seconds.toFixed(1)} s, command ${commandMiB} MiB, largest node ${nodeMiB} MiB, ` +
      `${latencies.length} publishes with p99 ${p99.toFixed(0)} ms, ${JSON.stringify(summary)}`,
  );
  assert.ok(commandMiB <= COMMAND_MIB_MAX && nodeMiB <= NODE_MIB_MAX, "the memory is bounded");
  return sent;
}

async function withCluster(size, use) {
  const cluster = await startCluster(size, [], SETTINGS);
  try {
    await use(cluster.nodes);
  } finally {
    await discard(cluster);
  }
}

const [file, times] = [join(folder, "backup.jsonl"), new Map()];

await withCluster(3, async (nodes) => {
  await eachRoom(async (room) => {
    for (const n of range(0, PER_ROOM)) await publish(nodes[n % 3], room, [text(room, n)]);
  });
  await underLoad("backup", nodes, backup(nodes[0], file));
  await eachRoom(async (room, n) => times.set(room, (await items(nodes[n % 3], room)).map(({ time_ms }) => time_ms)));
});

await withCluster(5, async (nodes) => {
  const sent = await underLoad("restore", nodes, restore(nodes[0], file));
  assert.equal((await restore(nodes[1], file)).added, 0, "a second restore adds nothing");
  await eachRoom(async (room, index) => {
    const [found, live] = [await items(nodes[index % 5], room), sent.get(room) ?? []];
    const old = found.length - live.length;
    assert.ok(old >= PER_ROOM, `${room} has ${old} of ${PER_ROOM} messages`);
    const expected = (n) => (n < PER_ROOM ? text(room, n) : n < old ? `backup ${n - PER_ROOM}` : live[n - old]);
    assert.equal(found.findIndex(({ args }, n) => args[0] !== expected(n)), -1, `a wrong message in ${room}`);
    assert.deepEqual(found.slice(0, old).map(({ time_ms }) => time_ms), times.get(room).slice(0, old));
  });
});
console.log(`${ROOMS * PER_ROOM} messages of ${BYTES} bytes in ${ROOMS} rooms are intact`);
