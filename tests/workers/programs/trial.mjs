// `cargo xtask trial programs`: compares generated programs with stock servers. One in twenty also replaces an instance.
// Further programs have a chain of causes and effects that goes on while an instance stalls.

import { randomInt } from "node:crypto";
import { parseArgs } from "node:util";
import { isolate } from "../../support/machines.mjs";
import { LANGUAGES } from "../../support/service/service.mjs";
import { Comparison } from "./comparison.mjs";

await isolate();

const { values } = parseArgs({ options: { language: { type: "string" }, programs: { type: "string" }, chains: { type: "string" }, seed: { type: "string" } } });
const [total, seed] = [Number(values.programs ?? 1000), Number(values.seed ?? randomInt(2 ** 27))];
const [replacing, chains] = [Math.floor(total / 20), Number(values.chains ?? Math.floor(total / 2))];

console.log(`seed ${seed}`);
for (const language of values.language ? [values.language] : LANGUAGES) {
  const comparison = new Comparison(language);
  try {
    await comparison.start();
    await comparison.search({ seed, count: total - replacing });
    console.log(`${language}: ${total - replacing} programs agree; ${replacing} that replace an instance follow, and ${chains} with a stall`);
    if (replacing > 0) await comparison.search({ seed, count: replacing, special: "replace" });
    if (chains > 0) await comparison.search({ seed, count: chains, special: "chain" });
    const { programs, steps, events } = comparison.totals;
    console.log(`${language}: no difference in ${programs} programs with ${steps} steps and ${events} received events`);
  } catch (error) {
    console.error(`FAILED: ${error.message}`);
    process.exitCode = 1;
  } finally {
    await comparison.close();
  }
}
