// What clients with the default transports cost on three instances, as JSON for `cargo xtask bench`.
//
//   node default_clients.mjs default-clients stock|sticky|mesh CLIENTS
//
// docs/benchmarks.md defines the results. It needs root for its test machines, and the variable STARLING_BIN.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { Crowd } from "../../tests/support/load/crowd.mjs";
import { bytesBetweenMachines, isolate } from "../../tests/support/machines.mjs";
import { median } from "../statistics.mjs";
import { withDeployments } from "./deployment.mjs";

const ARRIVALS = 100;
const [ALL, TEAM] = ["all", 10];
/** How many messages each room gets in a phase. */
const MESSAGES = { warmUp: { all: 30, teams: 100 }, all: 150, teams: 40, copies: 30 };
const BYTES = { usual: 128, copies: 1000 };

/** Random text, so that no compression could hide a copy. @param {number} bytes */
const textOf = (bytes) => randomBytes(bytes).toString("base64").slice(0, bytes);

/** @param {number} times @param {(turn: number) => Promise<unknown>} work */
async function repeat(times, work) {
  for (let turn = 0; turn < times; turn++) await work(turn);
}

/** @param {import("./deployment.mjs").Deployment} deployment @param {number} size */
async function measure(deployment, size) {
  const { service } = deployment;
  const crowd = new Crowd(deployment.targets[0], size, (index) => [ALL, `team-${Math.floor(index / TEAM)}`]);
  const { members } = crowd;
  const cpuMs = (work) => deployment.measure(work).then(({ total, nginx }) => total - nginx);
  /** One client of each team, paired with the team's room. Each `turn` selects the team's next client. */
  const senders = (turn) => members.filter((_, index) => index % TEAM === turn % TEAM).map((member) => [member, member.rooms[1]]);
  const toAll = (bytes) => (turn) => crowd.broadcast([[members[turn % size], ALL]], textOf(bytes), size);
  const toEachTeam = async (turn) => {
    for (const sender of senders(turn)) await crowd.broadcast([sender], textOf(BYTES.usual), TEAM);
  };
  const perDelivery = async (times, work) => (1000 * (await cpuMs(() => repeat(times, work)))) / (times * size);

  const cpu = (await cpuMs(async () => assert.equal(await crowd.connect(ARRIVALS), size, "clients with a WebSocket"))) / size;
  const connect = { cpu, p50: median(members.map(({ connectMs }) => connectMs)) };
  const relayed = (100 * (await service.metric("forwarded_upgrades"))) / size;
  await repeat(MESSAGES.warmUp.teams, (turn) => crowd.broadcast(senders(turn), textOf(BYTES.usual), size));
  await repeat(MESSAGES.warmUp.all, toAll(BYTES.usual));
  const delivery = { all: await perDelivery(MESSAGES.all, toAll(BYTES.usual)), teams: await perDelivery(MESSAGES.teams, toEachTeam) };
  const copies = (await bytesBetweenMachines(() => repeat(MESSAGES.copies, toAll(BYTES.copies)))) / (MESSAGES.copies * BYTES.copies);
  return { connect, relayed, delivery, copies, removal: await crowd.removeInstance(service) };
}

await isolate();
const [, side, clients] = process.argv.slice(2);
await withDeployments([side], async ([deployment]) => {
  await deployment.startChat();
  console.log(JSON.stringify(await measure(deployment, TEAM * Math.ceil(clients / TEAM))));
});
process.exit();
