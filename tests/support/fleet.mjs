// Nodes that a test starts one by one, each with seeds and settings of its own.

import { execFile } from "node:child_process";
import { randomBytes } from "node:crypto";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { closeAll } from "./client.mjs";
import { freePorts, Node, starling } from "./cluster.mjs";
import { until } from "./wait.mjs";

const DEADLINE_MS = 60_000;

/** A node whose `start` returns as soon as its admin port responds, whether or not it is ready. */
class FleetNode extends Node {
  async waitUntilReady() {
    await this.until(async () => (await this.probe("/livez")).status === 200, "to be live");
  }

  /** The status and the checks of a probe; status 0 if the node does not respond. */
  async probe(path) {
    const response = await fetch(this.admin + path).catch(() => undefined);
    return { status: response?.status ?? 0, checks: (await response?.json())?.checks ?? [] };
  }

  until(holds, what) {
    return until(holds, DEADLINE_MS, () => `${this.name} ${what}\n${this.log.join("\n")}`);
  }

  ready() {
    return this.until(async () => (await this.probe("/readyz")).status === 200, "to be ready");
  }

  logs(pattern) {
    return this.until(() => this.log.some((line) => pattern.test(line)), `to log ${pattern}`);
  }

  /** Runs an operator command against this node. */
  run(...args) {
    return new Promise((resolve) => {
      const done = (error, output, errors) => resolve({ code: error?.code ?? 0, output, errors });
      execFile(starling(), [...args, "--admin", this.admin], done);
    });
  }
}

/** Reserves ports and directories for `size` nodes, and stops all of them after the test `t`. */
export async function fleet(t, size) {
  const folder = mkdtempSync(join(tmpdir(), "starling-fleet-"));
  const key = join(folder, "cluster.key");
  writeFileSync(key, randomBytes(32).toString("hex"), { mode: 0o600 });
  const ports = await freePorts(size);
  const started = [];
  t.after(async () => {
    closeAll();
    await Promise.all(started.map((node) => node.stop("SIGKILL")));
    rmSync(folder, { recursive: true, force: true });
  });
  /** Starts the node with this ordinal. A seed is an ordinal or HOST:PORT, and `settings` maps keys to values. */
  const start = async (ordinal, seeds, settings = {}) => {
    const [name, own] = [`gw-${ordinal}`, ports[ordinal]];
    const all = {
      "cluster.node": name,
      "cluster.key_file": key,
      "cluster.seeds": seeds.map((seed) => (ports[seed] ? `127.0.0.1:${ports[seed].mesh}` : seed)).join(),
      "cluster.mesh_listen": `127.0.0.1:${own.mesh}`,
      "server.listen": `127.0.0.1:${own.client}`,
      "server.admin_listen": `127.0.0.1:${own.admin}`,
      "server.shards": 1,
      "store.dir": join(folder, name),
      ...settings,
    };
    const variable = ([path, value]) => [`STARLING_${path.replaceAll(".", "__").toUpperCase()}`, String(value)];
    const flags = all.config ? ["--config", all.config] : [];
    const environment = Object.fromEntries(Object.entries(all).filter(([path]) => path !== "config").map(variable));
    const node = new FleetNode(name, flags, own, environment, starling());
    started.push(node);
    await node.start();
    return node;
  };
  return { folder, key, ports, start };
}
