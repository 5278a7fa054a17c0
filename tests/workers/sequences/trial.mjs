// `cargo xtask trial sequences`: the long form of sequences.test.mjs.

import { randomInt } from "node:crypto";
import { parseArgs } from "node:util";
import { LANGUAGES } from "../../support/service/release.mjs";
import { Comparison } from "./comparison.mjs";

const text = (value) => ({ type: "string", default: value });
const { values } = parseArgs({ options: { language: text(), sequences: text("5000"), seed: text(String(randomInt(2 ** 31))) } });

for (const language of values.language ? [values.language] : LANGUAGES) {
  const comparison = new Comparison(language);
  try {
    await comparison.start();
    const { confirmed, failed } = await comparison.compareGenerated(values.seed, Number(values.sequences));
    console.log(`${language}, seed ${values.seed}: the stock server kept ${confirmed} sessions open to the end; ${failed.length} failed`);
    if (failed.length > 0 || confirmed === 0) process.exitCode = 1;
  } finally {
    await comparison.close();
  }
}
