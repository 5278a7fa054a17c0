// The memory and the CPU time for clients that connect directly to the instances and join a room, 1,000 a second.

import assert from "node:assert/strict";
import { pause } from "../../tests/support/wait.mjs";
import { median } from "../statistics.mjs";
import { failures, Generator } from "./generator.mjs";
import { alternate, printTable, ratio } from "./rounds.mjs";

/** @typedef {import("./deployment.mjs").Deployment} Deployment */

/** The first clients show the memory, and warm the servers up. */
const CLIENTS = { first: 9000, round: 2000 };
const ROOMS = 100;
/** Longer than a node keeps freed memory. */
const RELEASE_MS = 12_000;
/** The time for the disconnects of one round. */
const LEAVE_MS = 500;

/** @param {Deployment[]} sides @param {number} scale */
async function settledMemory(sides, scale) {
  for (const url of sides.flatMap(({ targets }) => targets)) assert.ok((await fetch(`${url}/collect`)).ok);
  await pause(scale * RELEASE_MS);
  return sides.map((side) => side.memory());
}

/** Prepares a run whose ramp connects these clients. @param {Deployment} side @param {number} clients */
function arrivals({ targets }, clients) {
  return new Generator(targets, ["rooms", "--dialect=emit:join,publish", `--rooms=${ROOMS}`, "--publishers=1", "--rate=0", `--plan=0..${clients}@${clients}ms,hold 1ms`]);
}

/** Ends a run after its ramp, and checks that all clients had joined. @param {Generator} generator */
async function leave(generator) {
  await generator.advance();
  assert.deepEqual((await generator.finish()).flatMap(failures), []);
}

/** @param {Deployment[]} sides @param {import("./journeys.mjs").Size} size */
export async function compareConnects(sides, { rounds, scale }) {
  const [first, more] = [CLIENTS.first, CLIENTS.round].map((clients) => Math.ceil(scale * clients));
  // A process loads some of its code only for its first clients.
  for (const crowd of sides.map((side) => arrivals(side, ROOMS))) await crowd.advance().then(() => leave(crowd));
  const before = await settledMemory(sides, scale);
  const crowds = sides.map((side) => arrivals(side, first));
  for (const crowd of crowds) await crowd.advance();
  const after = await settledMemory(sides, scale);
  // Their heartbeats would add to the CPU time of the rounds.
  for (const crowd of crowds) await leave(crowd);
  await pause((scale * LEAVE_MS * sides.length * first) / more);

  const slices = await alternate(sides, rounds, async (side) => {
    const crowd = arrivals(side, more);
    const used = await side.measure(() => crowd.advance());
    await leave(crowd);
    await pause(scale * LEAVE_MS);
    return used;
  });
  /** @type {(at: number, role: string) => number[]} */
  const costs = (at, role) => slices[at].map((slice) => slice[role] / more);
  const roles = ["total", "application", "node"];
  printTable(["Connects", "memory per connection, B", "application", "nodes", "CPU ms per connect", "application", "nodes", "ratio"], sides.map(({ title }, at) => [
    title,
    ...roles.map((role) => Math.round((after[at][role] - before[at][role]) / first)),
    ...roles.map((role) => median(costs(at, role)).toFixed(2)),
    ratio(costs(at, "total"), costs(0, "total")),
  ]));
}
