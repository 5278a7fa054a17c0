// History through restarts, failed drains, a lost disk and a wrong clock; and replies that cannot hold all of it.
// `cargo xtask chaos operations` covers random sequences of operations under load.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { rmSync, writeFileSync } from "node:fs";
import { join as joinPath } from "node:path";
import { test } from "node:test";
import { page } from "../support/api.mjs";
import { connect, done, freshRoom, range } from "../support/client.mjs";
import { clusterFor } from "../support/configured.mjs";
import { until } from "../support/wait.mjs";

const WEBSOCKET = { transports: ["websocket"] };
/** Larger than what a room keeps in memory, so every read goes to the store. */
const ON_DISK = "x".repeat(70_000);

async function publish(node, room, args, more = {}) {
  const reply = await node.ask("/api/publish", JSON.stringify({ room, event: "m", args, ...more }));
  const body = await reply.json();
  assert.equal(reply.status, 200, JSON.stringify(body));
  return { epoch: body.epoch, offset: body.offset };
}

const positions = ({ items }) => items.map(({ epoch, offset }) => ({ epoch, offset }));

const safe = (node) => until(async () => (await node.cluster()).safe_to_lose_one, 30_000, () => "a safe cluster");

test("one node keeps its epochs when it gets a cluster key, restarts with it, and loses it again", async (t) => {
  const cluster = await clusterFor(t, 1);
  const [node] = cluster.nodes;
  const [room, alone] = [freshRoom(), node.flags];
  const clustered = [...alone, "--cluster-key-file", cluster.key];
  const acked = [await publish(node, room, [0])];
  for (const [round, flags] of [clustered, clustered, alone].entries()) {
    assert.equal((await node.stop()).code, 0);
    node.flags = flags;
    await node.start();
    assert.deepEqual(positions(await page(node, room)), acked);
    if (round === 1) assert.deepEqual(await publish(node, room, ["again"], { id: "id-0" }), acked[1]);
    acked.push(await publish(node, room, [round], { id: `id-${round}` }));
    assert.equal(acked.at(-1).epoch, acked[0].epoch, `round ${round}`);
  }
});

test("a draining node whose only peer has died exits with 1 and logs what is at risk", async (t) => {
  const { nodes: [leaver, peer] } = await clusterFor(t, 2, { STARLING_DRAIN__DELAY: "1s" });
  for (const room of range(0, 10).map(freshRoom)) await publish(leaver, room, [1]);
  peer.child.kill("SIGKILL");
  const end = await leaver.stop();
  assert.deepEqual([end.code, end.signal], [1, null], leaver.log.join("\n"));
  assert.match(leaver.log.join("\n"), /only complete copy of the history of \d+ slots/);
});

test("a node whose data directory is deleted while it runs gets its history back", async (t) => {
  const cluster = await clusterFor(t, 3);
  const [first, victim, last] = cluster.nodes;
  const rooms = range(0, 20).map(freshRoom);
  const acked = [];
  for (const room of rooms) acked.push([await publish(first, room, [ON_DISK])]);
  await until(async () => (await victim.metric("starling_history_bytes")) > 0, 10_000, () => "history on its disk");
  await safe(first);
  const held = await victim.metric("starling_history_bytes");
  rmSync(joinPath(cluster.folder, victim.name), { recursive: true });
  for (const [at, room] of rooms.entries()) acked[at].push(await publish(first, room, [1]));
  const refilled = async () =>
    (await victim.metric("starling_store_reopens_total")) > 0 && (await victim.metric("starling_history_bytes")) >= held;
  await until(refilled, 30_000, () => `its disk to be filled again\n${victim.log.join("\n")}`);
  await safe(first);
  await last.stop("SIGKILL");
  for (const [at, room] of rooms.entries()) assert.deepEqual(positions(await page(victim, room)), acked[at]);
});

/** A library that sets a process's wall clock an hour ahead. */
const CLOCK_AHEAD = `
#define _GNU_SOURCE
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
  int result = syscall(SYS_clock_gettime, clock, time);
  if (clock == CLOCK_REALTIME) time->tv_sec += 3600;
  return result;
}
`;

test("a node rejoins with an empty disk after its clock has run ahead", async (t) => {
  const cluster = await clusterFor(t, 3);
  const [first, , node] = cluster.nodes;
  const [source, library] = ["clock.c", "clock.so"].map((name) => joinPath(cluster.folder, name));
  writeFileSync(source, CLOCK_AHEAD);
  execFileSync("cc", ["-shared", "-fPIC", "-o", library, source]);
  const generation = async () => (await first.cluster()).members.find((member) => member.node === node.name).generation;
  await node.stop();
  node.environment = { LD_PRELOAD: library };
  await node.start();
  await until(async () => (await generation()) > Date.now(), 10_000, () => "a generation from the future");
  node.environment = {};
  for (const signal of ["SIGTERM", "SIGKILL"]) {
    const before = await generation();
    await node.stop(signal);
    rmSync(joinPath(cluster.folder, node.name), { recursive: true });
    await node.start();
    await until(async () => (await generation()) > before, 10_000, () => `a later generation after ${signal}`);
    await publish(node, freshRoom(), [signal]);
  }
});

test("a join or a page that cannot hold all requested messages is marked as incomplete", async (t) => {
  const { nodes: [node] } = await clusterFor(t, 1);
  const room = freshRoom();
  for (const n of range(0, 5)) await publish(node, room, [n, "x".repeat(900_000)]);
  const joined = async (request) => done(await connect(node.url, WEBSOCKET), "room:join", { room, ...request });
  const cut = await joined({ history: { last: 20 } });
  assert.deepEqual([cut.history.map((item) => item.args[0]), cut.complete], [[3, 4], false]);
  assert.equal((await joined({ history: { last: 20 }, replay: "events" })).complete, false);
  assert.equal((await joined({ history: { last: 2 } })).complete, undefined);
  assert.equal((await page(node, room)).complete, false);
});

test("no position precedes a notice of a gap", async (t) => {
  const { nodes: [survivor, victim] } = await clusterFor(t, 2);
  const [room, events] = [freshRoom(), []];
  const socket = await connect(survivor.url, WEBSOCKET);
  socket.onAny((event) => events.push(event));
  await done(socket, "room:join", { room, positions: true });
  await publish(survivor, room, [1]);
  await victim.stop("SIGKILL");
  await until(() => events.includes("room:gap"), 20_000, () => "the gap");
  assert.deepEqual(events, ["room:position", "m", "room:gap"]);
});
