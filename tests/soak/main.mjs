// `cargo xtask trial soak`, which describes the options and passes all of them. See tests/docs/soak.md.

import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import { starling } from "../support/cluster.mjs";
import { Container } from "../support/container.mjs";
import { LEVELS } from "../chaos/workers/setup.mjs";
import { createTls } from "./operations.mjs";
import { Soak } from "./soak.mjs";

const NAMES = ["minutes", "interval", "seed", "clients", "setup", "language", "level", "in-flight", "dir"];
const { values } = parseArgs({ options: Object.fromEntries(NAMES.map((name) => [name, { type: "string" }])) });
const missing = NAMES.find((name) => values[name] === undefined);
if (missing) throw new Error(`--${missing} is missing`);

mkdirSync(values.dir, { recursive: true });
const dir = mkdtempSync(join(resolve(values.dir), "starling-soak-"));
const { language, level } = values;
const [minutes, interval, seed, clients, inFlight] = ["minutes", "interval", "seed", "clients", "in-flight"].map((name) => Number(values[name]));
const current = { binary: starling(), packages: fileURLToPath(new URL("../../worker", import.meta.url)) };
const setup = { separate: values.setup === "separate", hasDisks: true, language, ...LEVELS[level], signIn: "handshake", roundTrip: 0, groups: 10, nodes: 5, tick: 250, tls: createTls() };
if (values.setup === "small") Object.assign(setup, { nodes: 3, hasDisks: false, ballast: 65_000, containers: [0, 1, 2].map(() => new Container(256)) });
const timing = { duration: minutes * 60_000, interval: interval * 1000, inFlight, closeWindow: 2000 };

console.log(`${minutes} minutes, ${language} ${setup.separate ? "workers" : "instances"} at level ${level}, ${clients} clients, seed ${seed}, in ${dir}`);
if (setup.containers) console.log("a sample has a node's other MiB/journal MiB/descriptors, its worker's heap MiB/resident MiB/descriptors, and their container's MiB");
else console.log("a sample has each process's heap MiB/resident MiB/descriptors, and the nodes' disk MiB");
const passed = await new Soak({ ...setup, ...timing, python: process.env.PYTHON, seed, clients, current, dir }).run();
// This listener runs after those that kill the processes.
if (passed) process.once("exit", () => rmSync(dir, { recursive: true, force: true, maxRetries: 5 }));
console.log(passed ? "passed" : `FAILED: the logs, samples and records are in ${dir}`);
process.stdout.write("", () => process.exit(passed ? 0 : 1));
