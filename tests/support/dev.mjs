// `starling dev` for a test: its nodes, its demo page, and what it printed.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { starling } from "./cluster.mjs";
import { reserveBlock } from "./ports.mjs";
import { until } from "./wait.mjs";

const READY_MS = 20_000;

/** Starts that many nodes and waits for the welcome; `stop` interrupts the command and resolves to how it ended. */
export async function startDev(nodes, flags = []) {
  const folder = mkdtempSync(join(tmpdir(), "starling-dev-"));
  const port = await portBase(nodes);
  const child = spawn(starling(), ["dev", "--nodes", String(nodes), "--port", String(port), ...flags], { cwd: folder });
  const kill = () => child.kill("SIGTERM");
  process.once("exit", kill);
  const exited = once(child, "exit").then(([code, signal]) => ({ code, signal }));
  const dev = {
    port,
    child,
    output: "",
    demo: `http://127.0.0.1:${port + 3}`,
    urls: Array.from({ length: nodes }, (_, index) => `http://127.0.0.1:${port + 10 * index}`),
    async stop() {
      child.kill("SIGINT");
      const end = await exited;
      process.off("exit", kill);
      rmSync(folder, { recursive: true, force: true });
      return end;
    },
  };
  for (const stream of [child.stdout, child.stderr]) stream.setEncoding("utf8").on("data", (text) => (dev.output += text));
  const welcomed = () => {
    if (child.exitCode !== null) throw new Error(`starling dev ended with ${child.exitCode}\n${dev.output}`);
    return dev.output.includes(`  node-${nodes - 1} `);
  };
  await until(welcomed, READY_MS, () => `the welcome of starling dev in\n${dev.output}`);
  return dev;
}

/** A port that is free together with all that `dev` derives from it. */
export async function portBase(nodes) {
  const ports = await reserveBlock();
  if (10 * nodes > ports.length) throw new Error(`the ports of ${nodes} nodes do not fit in a block`);
  return ports[0];
}

export async function portIsFree(port) {
  const server = createServer().listen(port, "127.0.0.1");
  await once(server, "listening");
  await new Promise((done) => server.close(done));
}
