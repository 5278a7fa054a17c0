// `cargo xtask trial replay`: what `--replay` or `--retain` costs, and whether clients lose events when many join at
// once.
//
// One service has the flag and one has not. Both run at once, and get the same work in alternating slices, so a change
// in the machine's speed affects both. The CPU time is that of the nodes and the applications together.

import { once } from "node:events";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import WebSocket from "ws";
import { isolate } from "../tests/support/machines.mjs";
import { check, failedChecks, seconds, sum, waitFor } from "../tests/support/report.mjs";
import { Service } from "../tests/support/service/service.mjs";
import { cpuMs, descendants } from "../tests/support/usage.mjs";
import { pause } from "../tests/support/wait.mjs";

await isolate();

const options = Object.fromEntries(["instances", "rounds", "slices", "joins", "rooms", "flag"].map((name) => [name, { type: "string" }]));
const { values } = parseArgs({ options });
const { instances, rounds, slices, joins, rooms } = Object.fromEntries(Object.entries(values).map(([name, value]) => [name, Number(value)]));
const [CLIENTS, ROOM_SIZE, REPLAYED, PAYLOAD, RATIO_MAX] = [100, 10, 100, "x".repeat(128), 1.05];
const [REPLAY, FLAG] = ["replay", values.flag].map((flag) => [`--${flag}`, "named"]);
/** How many times all clients rejoin their rooms, and how long to wait after each time for the replayed events. */
const [REJOINS, REJOIN_MS] = [20, 500];

/** @typedef {{ service: Service, clients: WebSocket[] }} Side */

/** @type {<T>(count: number, make: (index: number) => Promise<T>) => Promise<T[]>} */
const together = (count, make) => Promise.all(Array.from({ length: count }, (_, index) => make(index)));

/** @type {(client: WebSocket, room: string, event: string, number: number) => void} */
const send = (client, room, event, number) => client.send(`42["send","${room}","${event}",${number},"${PAYLOAD}"]`);

/** @param {string[]} flags */
async function start(flags) {
  const command = [process.execPath, fileURLToPath(new URL("replay_application.mjs", import.meta.url))];
  const service = new Service({ mode: instances > 1 ? "mesh" : "keep", command, flags });
  for (const instance of await service.addMany(instances)) await instance.confirmWorker();
  await service.healthy();
  return service;
}

/** A client that emits each packet under its type, such as `42` for an event. @param {Service} service @param {number} index */
async function connect(service, index) {
  const client = new WebSocket(`${service.instances[index % instances].url}/socket.io/?EIO=4&transport=websocket`);
  service.defer(() => client.terminate());
  client.on("message", (data) => (data.length === 1 ? client.send("3") : client.emit(data.toString("latin1", 0, 2), data)));
  await once(client, "0{");
  client.send("40");
  await once(client, "40");
  return client;
}

/** @param {WebSocket} client @param {string} room */
async function join(client, room) {
  client.send(`420["join","${room}"]`);
  await once(client, "43");
  return client;
}

/** @param {string[]} flags @returns {Promise<Side>} */
async function startSide(flags) {
  const service = await start(flags);
  return { service, clients: await together(CLIENTS, async (index) => join(await connect(service, index), `r${Math.floor(index / ROOM_SIZE)}`)) };
}

/** @param {Side} side */
const cpuOf = ({ service }) => sum(service.instances.flatMap(({ program: { child } }) => [child.pid, ...descendants(child.pid)]).map(cpuMs));

/** Each side's CPU time for one broadcast, in microseconds. @param {Side[]} sides @param {string} event */
async function measure(sides, event) {
  const before = sides.map(cpuOf);
  for (let slice = 0; slice < slices; slice++) {
    // Alternate the order of the two services, because the one that goes first measures a few percent worse.
    for (const { clients } of slice % 2 ? sides.toReversed() : sides) {
      for (let first = 0; first < CLIENTS; first += ROOM_SIZE) send(clients[first], `r${first / ROOM_SIZE}`, event, slice);
      await Promise.all(clients.map((client) => once(client, "42")));
    }
  }
  return sides.map((side, index) => (1000 * (cpuOf(side) - before[index]) * ROOM_SIZE) / (slices * CLIENTS));
}

/** Each service's CPU time for one join of a room that has stored events, in microseconds. @param {Side[]} sides */
async function measureJoins(sides) {
  const before = sides.map(cpuOf);
  for (let round = 0; round < REJOINS; round++) {
    for (const { clients } of sides) await Promise.all(clients.map((client, index) => join(client, `r${Math.floor(index / ROOM_SIZE)}`)));
    await pause(REJOIN_MS);
  }
  return sides.map((side, index) => (1000 * (cpuOf(side) - before[index])) / (REJOINS * CLIENTS));
}

/**
 * Compares the CPU cost of a service that has `FLAG` with that of a service that has the `baseline` flags.
 * @param {string[]} baseline
 */
async function compareCosts(baseline) {
  /** @type {Record<string, number[][]>} */
  const costs = { other: [], named: [], join: [] };
  for (let round = 0; round < rounds; round++) {
    // Alternate which of the two compared services starts first.
    const inTurn = (pair) => (round % 2 ? pair.toReversed() : pair);
    const sides = await Promise.all(inTurn([FLAG, baseline]).map(startSide));
    for (const event of ["other", "named"]) {
      await measure(sides, event);
      costs[event].push(inTurn(await measure(sides, event)));
    }
    costs.join.push(inTurn(await measureJoins(sides)));
    for (const { service } of sides) await service.close();
  }
  const [other, named, joined] = Object.values(costs).map((results) => {
    const sorted = results.map(([cost, base]) => ({ cost, base, ratio: cost / base })).sort((a, b) => a.ratio - b.ratio);
    const { cost, base, ratio } = sorted[sorted.length >> 1];
    const spread = `${sorted[0].ratio.toFixed(3)} to ${sorted.at(-1).ratio.toFixed(3)}`;
    return { ratio, text: `${ratio.toFixed(3)} times the CPU time (${spread}): ${Math.round(cost)} µs instead of ${Math.round(base)} µs` };
  });
  console.log(`${FLAG[0]} beside ${baseline[0] ?? "no flag"}:`);
  check(other.ratio <= RATIO_MAX, `an event that is not named, to a room of ${ROOM_SIZE}: ${other.text}`);
  check(baseline.length === 0 || named.ratio <= 1, `a stored event: ${named.text}`);
  console.log(`a join: ${joined.text}`);
}

/** All clients join at once. Each must receive the old events, and then one that is sent when all have their acks. */
async function joinCrowd() {
  const service = await start(REPLAY);
  const writer = await connect(service, 0);
  for (let number = 0; number < REPLAYED; number++) for (let room = 0; room < rooms; room++) send(writer, `r${room}`, "named", number);
  const stored = async () => JSON.parse((await service.instances[0].command(["history", "list", "--json"])).stdout).rooms;
  await waitFor("the events to be stored", async () => sum((await stored()).map(({ events }) => events)) === rooms * REPLAYED);
  /** @type {WebSocket[]} */
  const clients = [];
  while (clients.length < joins) clients.push(...(await together(Math.min(99, joins - clients.length), (index) => connect(service, index))));
  const received = clients.map((client) => {
    /** @type {number[]} */
    const numbers = [];
    client.on("42", (data) => numbers.push(parseInt(data.toString("latin1", '42["named",'.length, 20))));
    return numbers;
  });
  const began = performance.now();
  await Promise.all(clients.map((client, index) => join(client, `r${index % rooms}`)));
  for (let room = 0; room < rooms; room++) send(writer, `r${room}`, "named", REPLAYED);
  await waitFor("the live event", () => received.every((numbers) => numbers.includes(REPLAYED)));
  const whole = received.filter((numbers) => numbers.length === REPLAYED + 1 && numbers.every((number, index) => number === index)).length;
  check(whole === joins, `${whole} of ${joins} joiners of ${rooms} rooms received ${REPLAYED} old events and the live one, in ${seconds(performance.now() - began)}`);
  if (whole < joins) console.log(service.output);
  await service.close();
}

if (rounds > 0) await compareCosts([]);
if (rounds > 0 && values.flag === "retain") await compareCosts(REPLAY);
if (joins > 0) await joinCrowd();
process.exit(failedChecks() > 0 ? 1 : 0);
