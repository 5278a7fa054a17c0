// The most members of one room that meet the expectations of `loadtest run baseline`, as JSON for `cargo xtask bench`.
//
//   node baseline.mjs baseline stock|start MEMBERS [--smoke]
//
// It needs root for its private network, and the variables STARLING_BIN and LOADTEST_BIN.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { parseArgs } from "node:util";
import { isolate } from "../../tests/support/machines.mjs";
import { sum } from "../../tests/support/report.mjs";
import { smallestServer, withDeployments } from "./deployment.mjs";
import { failures, Generator } from "./generator.mjs";

/** The steps of the preset, with further ones in its gaps, as shares of its largest. */
const SHARES = [1500, 2500, 3500, 5000, 7500, 10_000, 12_500, 15_000, 17_500].map((members) => members / 17_500);
const P99_MS = 500;
/**
 * A wider range of local ports. `loadtest` reserves three for each client that upgrades, and the default range has too
 * few.
 */
const LOCAL_PORTS = "10000 65535";

/** The generator's own delay is part of each latency. It matters if the step might have passed without it. @param {import("./generator.mjs").Step} step */
const isLate = ({ latency, generator }) => generator.invalid.length > 0 && (latency.deliver.p99_ms - generator.slip.p99_ms < P99_MS || sum(generator.cores) > 0.95);

await isolate();
// This changes only the benchmark's private network namespace, not the host.
writeFileSync("/proc/sys/net/ipv4/ip_local_port_range", LOCAL_PORTS);
const { values: { smoke }, positionals: [, side, most] } = parseArgs({ options: { smoke: { type: "boolean" } }, allowPositionals: true });
await withDeployments([side], async ([deployment]) => {
  await deployment.startAlone(smallestServer);
  const members = SHARES.map((share) => Math.round(share * most)).join();
  const pids = deployment.processes.map(({ pid }) => `--server-pid=${pid}`);
  const words = ["baseline", "--dialect=emit:join,publish", "--transport=upgrade", `--members=${members}`, `--duration=${smoke ? "500ms" : "8s"}`, ...pids];
  const steps = await new Generator(deployment.targets, words).runToEnd();
  assert.ok(steps.every(({ server }) => server), "a server process has ended");
  const index = steps.findLastIndex((step) => failures(step).length === 0);
  const [held, failed] = [steps[index], steps[index + 1]];
  const late = failed !== undefined && isLate(failed);
  console.log(JSON.stringify({ held: held?.members ?? 0, failed: failed?.members, p99: held?.latency.deliver.p99_ms, bytes: held?.server.rss_bytes, late }));
});
process.exit();
