// Kills an instance while it broadcasts, and counts the acknowledged events that members on the other instances lack.

import { Service, WAIT_MS } from "../../tests/support/service/service.mjs";
import { pause, until } from "../../tests/support/wait.mjs";
import { ALL, APPLICATIONS, SYSTEMS } from "./side.mjs";

const [IN_FLIGHT, EVENTS_BEFORE_KILL, REPAIR_MS] = [8, 300, 3000];

/** Returns the number of acknowledged events that some member lacks.
 * @param {Service} service @param {number} bytes */
async function killOne(service, bytes) {
  const victim = await service.add();
  await service.healthy();
  const members = await Promise.all(service.instances.slice(0, 2).map((instance) => instance.connect({ auth: { rooms: [ALL] } })));
  const received = members.map(() => new Set());
  members.forEach((member, at) => member.on("event", (_kind, id) => received[at].add(id)));
  const [sender, acknowledged] = [await victim.connect({ auth: { rooms: [] } }), []];
  const send = (/** @type {number} */ id) => sender.emit("padded", ALL, "bench", id, bytes, () => acknowledged.push(id) && send(id + IN_FLIGHT));
  for (let id = 0; id < IN_FLIGHT; id++) send(id);
  await until(() => acknowledged.length >= EVENTS_BEFORE_KILL, WAIT_MS, () => "the acks before the kill");
  await service.kill(victim);
  await pause(REPAIR_MS);
  for (const socket of [sender, ...members]) socket.close();
  return acknowledged.filter((id) => received.some((ids) => !ids.has(id))).length;
}

/** @param {{ kills: number, bytes: number }} options */
export async function countLossAtKills({ kills, bytes }) {
  console.log("\n| Links | UDP packets lost | Kills | Kills that lost acknowledged events | Most events lost |\n|---|---|---|---|---|");
  for (const [system, lossPercent] of [["QUIC", 0], ["QUIC", 1], ["TCP", 0]]) {
    const [service, losses] = [new Service({ ...SYSTEMS[system], command: APPLICATIONS.node }), []];
    await service.addMany(2);
    if (lossPercent > 0) for (const { machine } of service.instances) await machine.loseUdp(lossPercent);
    while (losses.length < kills) losses.push(await killOne(service, bytes));
    console.log(`| ${system} | ${lossPercent} % | ${kills} | ${losses.filter(Boolean).length} | ${Math.max(...losses)} |`);
    await service.close();
  }
}
