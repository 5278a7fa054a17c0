// `cargo xtask trial programs`: runs random sequences of Socket.IO calls ("programs") on Starling and on stock servers,
// and compares the results. One program in twenty replaces an instance. Others have dependent calls while an instance
// stalls, calls that race, or remove sockets from rooms during a partition or a long pause. A separate set checks
// clients that join late under `--replay` and `--retain`, and another compares games in memory with one stock process.

import { randomInt } from "node:crypto";
import { parseArgs } from "node:util";
import * as fc from "fast-check";
import { isolate } from "../../support/machines.mjs";
import { LANGUAGES } from "../../support/service/service.mjs";
import { Comparison } from "./comparison.mjs";
import { compareGames, gamePrograms } from "./games.mjs";
import { Pasts } from "./pasts.mjs";
import { below, INSTANCES, OUTAGE_LANES } from "./values.mjs";

await isolate();

const GAME_LANES = 50;

const options = Object.fromEntries(["language", "programs", "chains", "cuts", "pasts", "games", "modes", "seed"].map((name) => [name, { type: "string" }]));
const { values } = parseArgs({ options });
const [total, seed] = [Number(values.programs ?? 1000), Number(values.seed ?? randomInt(2 ** 27))];
const [replacing, chains, cuts] = [Math.floor(total / 20), ...[values.chains, values.cuts].map((count) => Number(count ?? Math.floor(total / 2)))];

/** Partitions of 1 to 8 s, from both other instances or from one. Every fifth fault is a pause of 5 to 12 s. */
const drawn = fc.noBias(fc.record({ instance: below(INSTANCES), ms: below(7001) }));
const faults = (await fc.sample(drawn, { seed, numRuns: Math.ceil(cuts / OUTAGE_LANES) })).map((fault, n) => {
  const kind = ["cut", "split", "cut", "pause", "split"][n % 5];
  return { ...fault, kind, ms: fault.ms + (kind === "pause" ? 5000 : 1000) };
});

/** @param {string} language @param {Comparison} comparison */
async function compare(language, comparison) {
  for (const [special, count] of [[undefined, total - replacing], ["replace", replacing], ["chain", chains], ["cross", 4 * replacing]]) {
    if (count === 0) continue;
    await comparison.search({ seed, count, special });
    console.log(`${language}: ${count} programs ${special ? `with the step ${special} ` : ""}agree`);
  }
  if (cuts === 0) return;
  await comparison.searchOutages({ seed, count: cuts, faults });
  const { closed, delays } = comparison.totals;
  const [median, longest] = [0.5, 1].map((share) => Math.round(delays.sort((a, b) => a - b).at(share * (delays.length - 1)) ?? 0));
  console.log(`${language}: ${cuts} programs agree during ${faults.map(({ kind, ms }) => `${kind} ${ms} ms`).join(", ")}; these have disconnected ${closed} users`);
  console.log(`${language}: during a split, the third instance's events took ${median} ms in the median, and at most ${longest} ms`);
}

/**
 * Checks the stored events that late joiners receive in generated programs. Four in five batches of programs run during
 * a fault of 0.4 to 7.4 s.
 * @param {string} language
 */
async function searchPasts(language) {
  const count = Number(values.pasts ?? Math.floor(total / 2));
  if (count === 0) return;
  const faults = (await fc.sample(drawn, { seed, numRuns: Math.ceil(count / OUTAGE_LANES) })).map((fault, n) => {
    const kind = [undefined, "split", "kill", "cut", "pause"][n % 5];
    return kind && { ...fault, kind, ms: fault.ms + 400 };
  });
  const pasts = new Pasts(language);
  try {
    await pasts.start();
    await pasts.search({ seed, count, faults });
    const { programs, pages, whole } = pasts.totals;
    console.log(`${language}: no wrong past in ${programs} programs during ${faults.map((it) => (it ? `${it.kind} ${it.ms} ms` : "no fault")).join(", ")}; ${whole} of ${pages} late pages got all of it`);
  } catch (error) {
    console.error(`FAILED: ${error.message}`);
    process.exitCode = 1;
  } finally {
    await pasts.close();
  }
}

/** Compares programs with games. Each batch has its own servers, of which it deploys and crashes some. @param {string} language */
async function searchGames(language) {
  const programs = await gamePrograms(seed, Number(values.games ?? Math.floor(total / 5)));
  for (let batch = 0; programs.length > 0; batch++) {
    const taken = programs.splice(0, GAME_LANES);
    const { differences, totals } = await compareGames(language, taken, batch);
    if (differences.length > 0) {
      process.exitCode = 1;
      return console.error(`FAILED: ${differences.join("\n\n")}`);
    }
    console.log(`${language}: ${taken.length} programs with games agree; ${totals.moves} moves, ${totals.lingering} lingering games, ${totals.lost} lost in the crash`);
  }
}

console.log(`seed ${seed}`);
for (const language of values.language ? [values.language] : LANGUAGES) {
  await searchPasts(language);
  await searchGames(language);
  if (total + chains + cuts === 0) continue;
  const comparison = new Comparison(language, { modes: values.modes?.split(",") });
  try {
    await comparison.start();
    await compare(language, comparison);
    const { programs, steps, events } = comparison.totals;
    console.log(`${language}: no difference in ${programs} programs with ${steps} steps and ${events} received events`);
  } catch (error) {
    console.error(`FAILED: ${error.message}`);
    process.exitCode = 1;
  } finally {
    await comparison.close();
  }
}
