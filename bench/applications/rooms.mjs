// What broadcasts at a fixed rate cost three instances, in small rooms and in a large one, and what they cost when idle.

import assert from "node:assert/strict";
import { randomInt } from "node:crypto";
import { Crowd } from "../../tests/support/load/crowd.mjs";
import { wakeUps } from "../../tests/support/usage.mjs";
import { pause } from "../../tests/support/wait.mjs";
import { alternate, printTable, ratio, spread } from "./rounds.mjs";

/**
 * @typedef {{ deployment: import("./deployment.mjs").Deployment, crowd: Crowd }} Side
 * @typedef {{ title: string, room: number, perSecond: number }} Load `room` is an index into each member's rooms.
 */

const [USERS, TEAM, ARRIVALS, SECONDS] = [600, 10, 100, 3];
const TEXT = "x".repeat(128);
/** @type {Load[]} */
const LOADS = [
  { title: "Rooms of ten, 800 events a second", room: 1, perSecond: 800 },
  { title: "Rooms of ten, 100 events a second", room: 1, perSecond: 100 },
  { title: "One room of all, 20 events a second", room: 0, perSecond: 20 },
];
/** @type {Load} */
const IDLE = { title: "No clients", room: 0, perSecond: 0 };
/** How long to wait before measuring, because a new cluster checks its slots more often for some seconds. */
const SETTLE_MS = 10_000;

/** Makes random clients broadcast at the load's rate for `SECONDS`. @param {Side} side @param {Load} load */
function send({ crowd }, { room, perSecond }) {
  if (perSecond === 0) return pause(1000 * SECONDS);
  const { members } = crowd;
  const senders = Array.from({ length: perSecond * SECONDS }, () => members[randomInt(members.length)]);
  const deliveries = senders.length * [members.length, TEAM][room];
  return crowd.broadcastAtRate(senders.map((member) => [member, member.rooms[room]]), TEXT, deliveries, perSecond);
}

/**
 * Measures the CPU use and the wake-ups per second of all server processes except nginx, under this load.
 * @param {Side} side @param {Load} load
 */
async function measure(side, load) {
  const pids = side.deployment.processes.filter(({ role }) => role !== "nginx").map(({ pid }) => pid);
  const count = () => pids.reduce((sum, pid) => sum + wakeUps(pid), 0);
  const before = count();
  const { total, nginx, node, seconds } = await side.deployment.measure(() => send(side, load));
  return { percent: (total - nginx) / seconds / 10, nodes: node / seconds / 10, woken: (count() - before) / seconds };
}

/**
 * Measures each deployment under `load`, and returns one row of results for each.
 * @param {Side[]} sides @param {Load} load @param {number} rounds
 */
async function compare(sides, load, rounds) {
  const results = await alternate(sides, rounds, (side) => measure(side, load));
  const reference = results[0].map((result) => result.percent);
  return sides.map(({ deployment }, at) => {
    const [percent, nodes, woken] = ["percent", "nodes", "woken"].map((key) => results[at].map((result) => result[key]));
    return [load.title, deployment.title, spread(percent, 2), spread(nodes, 2), ratio(percent, reference), spread(woken, 0)];
  });
}

/** @param {import("./deployment.mjs").Deployment[]} deployments @param {import("./journeys.mjs").Size} size */
export async function compareRooms(deployments, { rounds, scale }) {
  const users = TEAM * Math.ceil((USERS * scale) / TEAM);
  const roomsOf = (/** @type {number} */ index) => ["all", `team-${Math.floor(index / TEAM)}`];
  const sides = deployments.map((deployment) => ({ deployment, crowd: new Crowd(deployment.targets[0], users, roomsOf) }));
  await pause(SETTLE_MS);
  const rows = await compare(sides, IDLE, rounds);
  for (const side of sides) {
    assert.equal(await side.crowd.connect(ARRIVALS), users, "clients with a WebSocket");
    console.log(`${side.deployment.title}: ${await side.deployment.service.metric("forwarded_upgrades")} of ${users} clients are relayed`);
    for (const warmUp of [LOADS[0], LOADS[2], LOADS[0]]) await send(side, warmUp);
  }
  for (const load of LOADS) rows.push(...(await compare(sides, load, rounds)));
  printTable(["Load", "Servers", "% of a core", "Of that, nodes", "Ratio", "Wake-ups a second"], rows);
}
