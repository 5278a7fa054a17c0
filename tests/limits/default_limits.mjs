// `cargo xtask trial default-limits`: the trial of `support/population.mjs` as a command. `STARLING_BIN` names the binary.

import { parseArgs } from "node:util";
import { tryPopulation } from "../support/population.mjs";

const option = (value) => ({ type: "string", default: String(value) });
const { values } = parseArgs({ options: { clients: option(2_000), seconds: option(60), every: option(5_000) } });
const [clients, seconds, every] = [values.clients, values.seconds, values.every].map(Number);

try {
  const { joinedMs, published, delivered, recoveries } = await tryPopulation({ clients, seconds, every });
  console.log(`${clients} clients joined in ${joinedMs} ms and recovered ${recoveries} times; none was refused`);
  console.log(`${published} events published, ${delivered} deliveries: none lost, repeated or reordered`);
  console.log("1 passed, 0 failed");
  process.exit(0);
} catch (error) {
  console.error(`FAILED: ${error.message}`);
  console.log("0 passed, 1 failed");
  process.exit(1);
}
