// `cargo xtask trial routing`: what a broadcast costs over QUIC, over TCP links, and on stock servers with Redis.
//
// The three clusters of one size and a single instance take turns in short slices. Each figure is the median of the rounds.
// The cost of an event excludes what the same processes take when they are idle.

import { parseArgs } from "node:util";
import { installed } from "../../tests/support/installed.mjs";
import { isolate } from "../../tests/support/machines.mjs";
import { pause } from "../../tests/support/wait.mjs";
import { median } from "../statistics.mjs";
import { measureFaults } from "./faults.mjs";
import { countLossAtKills } from "./kills.mjs";
import { saturate } from "./saturation.mjs";
import { ALL, ONE, Side, SYSTEMS } from "./side.mjs";

const DEFAULTS = { application: "node", sizes: "3,12", rounds: "5", bytes: "100", workers: "8", kills: "10", faults: "3", senders: "1", against: "", events: "150" };
const { values } = parseArgs({ options: Object.fromEntries(Object.entries(DEFAULTS).map(([name, value]) => [name, { type: "string", default: value }])) });
const [rounds, bytes, workers, kills, faults] = [values.rounds, values.bytes, values.workers, values.kills, values.faults].map(Number);
const [EVENTS, GAP_MS, IDLE_MS, SETTLE_MS] = [Number(values.events), 10, 10_000, 3000];
/** Node.js compiles a function only after many calls. */
const WARM_UP_EVENTS = values.application === "node" ? 3000 : 100;

/** Returns the rows of the table for clusters of this size. @param {number} size @returns {Promise<string[]>} */
async function compare(size) {
  const create = (system, instances, build) => new Side(system, values.application, instances, build);
  // The difference between two builds is small, so no other cluster runs during or between their measurements.
  const sides = other ? [create("QUIC", size), create("QUIC", size, other)] : [create("QUIC", 1), ...Object.keys(SYSTEMS).map((it) => create(it, size))];
  try {
    for (const side of sides) await side.start(Number(values.senders));
    for (const side of sides) await side.send({ room: ALL, events: WARM_UP_EVENTS, gapMs: 0, bytes });
    const slices = sides.map(() => ({ [ALL]: [], [ONE]: [] }));
    for (let round = 0; round < rounds; round++) {
      for (const room of [ALL, ONE]) {
        for (const [at, side] of sides.entries()) {
          slices[at][room].push(await side.measure(() => side.send({ room, events: EVENTS, gapMs: GAP_MS, bytes })));
        }
      }
    }
    await pause(SETTLE_MS);
    const idle = await Promise.all(sides.map((side) => side.measure(() => pause(IDLE_MS))));
    return sides.map((side, at) => row(side, slices[at], idle[at]));
  } finally {
    for (const side of sides) await side.close();
  }
}

/** @param {Side} side @param {Record<string, Record<string, number>[]>} slices @param {Record<string, number>} idle */
function row(side, slices, idle) {
  const perSecond = (/** @type {string} */ name) => idle[name] / idle.seconds;
  /** @type {(room: string, name: string) => number} */
  const perEvent = (room, name) => median(slices[room].map((slice) => (slice[name] - perSecond(name) * slice.seconds) / EVENTS));
  const forBoth = (/** @type {(room: string) => string} */ figure) => [ALL, ONE].map(figure).join(" / ");
  const cells = [
    side.size,
    side.size > 1 ? side.name : "none",
    // Python uses `send`, which the kernel does not count as a write.
    values.application === "node" ? perEvent(ALL, "writes").toFixed(1) : "–",
    (1000 * perEvent(ALL, "senderMs")).toFixed(0),
    perSecond("senderMs").toFixed(1),
    side.threads,
    forBoth((room) => (1000 * perEvent(room, "totalMs")).toFixed(0)),
    forBoth((room) => median(slices[room].map(({ result }) => result)).toFixed(2)),
    perSecond("totalMs").toFixed(0),
    perSecond("packets").toFixed(0),
  ];
  return `| ${cells.join(" | ")} |`;
}

await isolate();
const other = values.against ? installed({ program: values.against }) : undefined;
const COLUMNS = [
  "Instances", "Links", "Sender: writes", "Sender: µs", "Idle sender: ms/s", "Sender: threads",
  "All: µs", "Delivery: ms", "All idle: ms/s", "Idle instance: packets/s",
];
console.log(`${values.application}, events of ${bytes} bytes. Of two figures, the first is for a member on every instance, and the second for one member.\n`);
console.log(`| ${COLUMNS.join(" | ")} |\n|${"---|".repeat(COLUMNS.length)}`);
for (const size of values.sizes.split(",").filter(Boolean)) console.log((await compare(Number(size))).join("\n"));
if (workers > 0) await saturate({ workers, rounds, bytes });
if (kills > 0) await countLossAtKills({ kills, bytes });
if (faults > 0) await measureFaults({ rounds: faults, other });
process.exit(0);
