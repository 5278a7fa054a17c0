// `cargo xtask trial costs`: real applications and connects, on stock servers and under `starling start`.
//
// All sides of a comparison run together, and take turns in short slices. docs/benchmarks.md defines the results.
// It needs root for its test machines, and the variables STARLING_BIN, LOADTEST_BIN and WORKER_PYTHON.

import assert from "node:assert/strict";
import { parseArgs } from "node:util";
import { installed } from "../../tests/support/installed.mjs";
import { isolate } from "../../tests/support/machines.mjs";
import { APPLICATIONS, pathOf } from "./catalog.mjs";
import { compareConnects } from "./connects.mjs";
import { withDeployments } from "./deployment.mjs";
import { compareCosts, compareUsers, warmUp } from "./journeys.mjs";
import { compareRooms } from "./rooms.mjs";

const PARTS = ["costs", "users", "connects", "rooms"];
const DEFAULTS = { applications: Object.keys(APPLICATIONS).join(), measure: PARTS.join(), sides: "stock,again,start,mesh", users: "", rounds: "5", scale: "1", before: "", "before-tree": "" };
const { values } = parseArgs({ options: Object.fromEntries(Object.entries(DEFAULTS).map(([name, value]) => [name, { type: "string", default: value }])) });
const [names, parts, kinds] = [values.applications, values.measure, values.sides].map((list) => list.split(","));
const size = { rounds: Number(values.rounds), scale: Number(values.scale) };
assert.ok(names.every((name) => Object.hasOwn(APPLICATIONS, name)), `the applications are ${DEFAULTS.applications}`);
assert.ok(parts.every((part) => PARTS.includes(part)), `--measure takes ${DEFAULTS.measure}`);
assert.ok(size.rounds >= 1 && size.scale > 0, "--rounds and --scale must be positive");
assert.ok(!values.sides.includes("before") || (values.before && values["before-tree"]), "those sides need --before and --before-tree");

await isolate();
const earlier = values.before ? installed({ program: values.before, tree: values["before-tree"] }) : undefined;
for (const name of parts.some((part) => ["costs", "users"].includes(part)) ? names : []) {
  const application = APPLICATIONS[name];
  await withDeployments(kinds, async (sides) => {
    for (const side of sides) await side.startService(application);
    await warmUp(sides, application, size);
    if (parts.includes("costs")) await compareCosts(sides, application, size);
    if (parts.includes("users")) await compareUsers(sides, application, size, values.users ? values.users.split(",").map(Number) : undefined);
  }, earlier);
}
if (parts.includes("connects")) {
  await withDeployments(kinds, async (sides) => {
    for (const side of sides) await side.startInstances([process.execPath, pathOf("bench/applications/connects_application.mjs")]);
    await compareConnects(sides, size);
  }, earlier);
}
if (parts.includes("rooms")) {
  await withDeployments(kinds, async (sides) => {
    for (const side of sides) await side.startChat();
    await compareRooms(sides, size);
  }, earlier);
}
process.exit();
