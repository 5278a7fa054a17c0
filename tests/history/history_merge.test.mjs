// History after two nodes return with old disks, after deletions, and after data directories are copied back.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { cpSync, rmSync } from "node:fs";
import { test } from "node:test";
import { isDeepStrictEqual } from "node:util";
import { call, forget, WAIT_MS } from "../support/api.mjs";
import { freshRoom, range } from "../support/client.mjs";
import { starling } from "../support/cluster.mjs";
import { clusterFor } from "../support/configured.mjs";
import { dataDir } from "../support/stored_files.mjs";
import { until } from "../support/wait.mjs";

async function publish(node, rooms, numbers) {
  const positions = [];
  for (const n of numbers) {
    const send = (room) => call(node, "publish", { room, event: "m", args: [n], id: `${n}` });
    positions.push(...(await Promise.all(rooms.map(send))));
  }
  return positions;
}

const forgetAll = (node, rooms) => Promise.all(rooms.map((room) => forget(node, room)));
const all = (nodes, method, ...args) => Promise.all(nodes.map((node) => node[method](...args)));
const freshRooms = () => range(0, 12).map(freshRoom);

/** Waits until the owner of each room reports a replica in sync, and the cluster is safe. */
async function replicated(node, rooms) {
  const inSync = async (room) => (await call(node, `rooms/${room}`)).replica_whole;
  const holds = async () => (await Promise.all(rooms.map(inSync))).every(Boolean) && (await node.cluster()).safe_to_lose_one;
  await until(holds, WAIT_MS, () => "two copies of each room");
}

async function converges(node, rooms, expected) {
  let found;
  const numbers = async (room) => (await call(node, `rooms/${room}/history?limit=100`)).items.map(({ args }) => args[0]);
  const holds = async () => {
    found = await Promise.all(rooms.map(numbers));
    return found.every((history) => isDeepStrictEqual(history, expected));
  };
  await until(holds, WAIT_MS, () => `${expected} in each room, not ${JSON.stringify(found)}`);
}

test("disks that return late add their messages once and in order, unless those were deleted", async (t) => {
  const { nodes } = await clusterFor(t, 3, { STARLING_STORE__HISTORY__SIZE: "6" });
  const [[stays, ...leave], kept, deleted] = [nodes, freshRooms(), freshRooms()];
  const rooms = [...kept, ...deleted];
  await publish(stays, rooms, range(0, 4));
  await replicated(stays, rooms);
  await all(nodes, "stop");
  await all(nodes, "start");
  await replicated(stays, rooms);
  await all(leave, "stop", "SIGKILL");
  await forgetAll(stays, deleted);
  await publish(stays, rooms, range(4, 8));
  await all(leave, "start");
  await replicated(stays, rooms);
  await converges(stays, kept, range(2, 8));
  await converges(stays, deleted, range(4, 8));
});

test("a deletion holds when an older export is restored beside newer ones", async (t) => {
  const { nodes } = await clusterFor(t, 3);
  const [kept, deleted] = [freshRooms(), freshRooms()];
  const history = (verb, node) =>
    execFileSync(starling(), ["history", verb, `${dataDir(node)}.jsonl`, "--data-dir", dataDir(node)], { stdio: "pipe" });
  await publish(nodes[0], [...kept, ...deleted], [1, 2]);
  await nodes[2].stop();
  await forgetAll(nodes[0], deleted);
  await publish(nodes[0], [...kept, ...deleted], [3]);
  await all(nodes, "stop");
  for (const node of nodes) {
    history("export", node);
    rmSync(dataDir(node), { recursive: true });
    history("import", node);
  }
  await all(nodes, "start");
  await replicated(nodes[0], [...kept, ...deleted]);
  await converges(nodes[2], kept, [1, 2, 3]);
  await converges(nodes[2], deleted, [3]);
});

for (const size of [100, 3]) {
  test(`reads from a moved position report a gap after a restart, with a history of ${size}`, async (t) => {
    const { nodes } = await clusterFor(t, 3, { STARLING_STORE__HISTORY__SIZE: `${size}` });
    const [[first, ...late], rooms] = [nodes, range(0, 40).map(freshRoom)];
    // The first node has none of the old messages, so the merge must move its message in every room.
    await first.stop();
    await publish(late[0], rooms, range(0, 4));
    await all(late, "stop");
    await first.start();
    const positions = await publish(first, rooms, [4]);
    await all(late, "start");
    await converges(first, rooms, range(0, 5).slice(-size));
    await replicated(first, rooms);
    await all(nodes, "stop");
    await all(nodes, "start");
    for (const [at, { epoch, offset }] of positions.entries()) {
      const read = (query) => call(first, `rooms/${rooms[at]}/history?${query}`);
      assert.notEqual((await read("limit=1")).items[0].offset, offset);
      // The four merged messages had the offsets that follow.
      for (const from of range(offset, offset + 5).map((since) => `epoch=${epoch}&since=${since}`)) {
        assert.deepEqual([(await read(from)).gap, (await read(`${from}&reverse=true`)).gap], [true, true], from);
      }
    }
  });
}

test("a newer disk is merged after the other data directories were copied back", async (t) => {
  const { nodes } = await clusterFor(t, 3);
  const [[newer, ...restored], rooms] = [nodes, range(0, 30).map(freshRoom)];
  await publish(newer, rooms, [1]);
  await replicated(newer, rooms);
  await all(nodes, "stop");
  for (const path of restored.map(dataDir)) cpSync(path, `${path}-copy`, { recursive: true });
  await all(nodes, "start");
  await replicated(newer, rooms);
  await publish(newer, rooms, [2]);
  // After this handover, both remaining nodes hold every room.
  await restored[0].stop();
  await all([newer, restored[1]], "stop");
  for (const path of restored.map(dataDir)) {
    rmSync(path, { recursive: true });
    cpSync(`${path}-copy`, path, { recursive: true });
  }
  await all(restored, "start");
  await publish(restored[0], rooms, [3]);
  await newer.start();
  await converges(newer, rooms, [1, 2, 3]);
});

for (const size of [1, 3]) {
  test(`data directories that are copied back repeat no position in a cluster of ${size}`, async (t) => {
    const { nodes } = await clusterFor(t, size);
    const rooms = [freshRoom()];
    const restart = async (from, to) => {
      if (size > 1) await replicated(nodes[0], rooms);
      await all(nodes, "stop");
      for (const path of nodes.map(dataDir)) {
        rmSync(path + to, { recursive: true, force: true });
        cpSync(path + from, path + to, { recursive: true });
      }
      await all(nodes, "start");
    };
    await publish(nodes[0], rooms, [1]);
    await restart("", "-copy");
    const [lost] = await publish(nodes[0], rooms, [2]);
    await restart("-copy", "");
    const [next] = await publish(nodes[0], rooms, [3]);
    assert.ok(next.epoch !== lost.epoch || next.offset > lost.offset, JSON.stringify([lost, next]));
    await converges(nodes[0], rooms, [1, 3]);
  });
}
