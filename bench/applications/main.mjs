// One measurement of `cargo xtask bench` under `starling start`, printed as JSON. docs/benchmarks.md defines the results.
//
//   taskset -c 1 node main.mjs baseline|APPLICATION stock|start|mesh USERS [--smoke]
//
// It needs root for its test machines, and the variables STARLING_BIN, LOADTEST_BIN and WORKER_PYTHON.

import assert from "node:assert/strict";
import { parseArgs } from "node:util";
import { isolate } from "../../tests/support/machines.mjs";
import { APPLICATIONS } from "./catalog.mjs";
import { Deployment } from "./deployment.mjs";
import { baseline, capacity, cost } from "./load.mjs";

await isolate();
const options = { smoke: { type: "boolean" } };
const { values: flags, positionals: [name, kind, size] } = parseArgs({ options, allowPositionals: true });
const [deployment, users] = [new Deployment(kind), Number(size)];

async function measureBaseline() {
  await deployment.startAlone();
  return baseline(deployment, users, flags.smoke ? "500ms" : "8s");
}

async function measureApplication() {
  const application = APPLICATIONS[name] ?? assert.fail(`the applications are ${Object.keys(APPLICATIONS).join(", ")}`);
  await deployment.startService(application);
  const limit = await capacity(deployment, application, users, flags.smoke ? users : undefined);
  // The stairs are the warm-up. In its first few thousand messages, Node.js mostly runs unoptimized code and its compiler.
  return { ...limit, ...(await cost(deployment, application, users)) };
}

try {
  console.log(JSON.stringify(await (name === "baseline" ? measureBaseline() : measureApplication())));
} catch (error) {
  console.error(`${deployment.output.slice(-4000)}\n`, error);
  process.exitCode = 1;
}
await deployment.stop();
process.exit();
