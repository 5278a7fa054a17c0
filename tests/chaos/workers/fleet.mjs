// The processes of a trial. The fleet starts and signals nodes and workers, and records each fault that it injects.

import { spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { appendFileSync, openSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { table } from "../../support/certificates.mjs";
import { Node, formed, freePorts } from "../../support/cluster.mjs";
import { freeze } from "../../support/freeze.mjs";
import { LinkRelay } from "../../support/link_relay.mjs";
import { pause, until } from "../../support/wait.mjs";
import { now } from "./clock.mjs";
import { offlineAfter, workerOptions } from "./setup.mjs";

export const WAIT_MS = 60_000;
/** A node's report on its peers can be this old. */
const REPORT_AGE_MS = 2500;
/** How long a link loses the worker's frames before both ends see it break. */
const MUTE_MS = 300;
const ROUTE_BY = { query: "query:document", namespace: "namespace" };
const settingsFor = ({ routeBy, tls }) => `
workers.enabled = true
workers.history = ["chat:*"]
workers.timeout = "12s"
${routeBy ? `workers.route_by = "${ROUTE_BY[routeBy]}"` : ""}
socketio = { ping_interval = "3s", ping_timeout = "10s" }
limits = { per_ip = 0, per_ip_rate = 0 }
drain.window = "1s"
${tls ? `server.tls = ${table(tls)}` : ""}
`;
const presenceSettingsFor = (options) => (options.presence ? `workers.offline_after = "${offlineAfter(options)}ms"\ncluster.presence_ghost = "2s"\n` : "");
const entriesOf = (journal) => readFileSync(journal, "utf8").split("\n").slice(0, -1).map((line) => JSON.parse(line));

export class Fleet {
  #options;
  #record;
  #nodes = [];
  #workers = [];
  /** The processes that have started and have received no signal since. */
  #healthy = new Set();
  #signalled = new WeakSet();
  /** For each node, if the plan breaks links. */
  #relays = new Map();
  #unsafeAt = 0;
  #recoveries = new Map();

  constructor(options, record) {
    [this.#options, this.#record] = [options, record];
    process.once("exit", () => this.#workers.forEach(({ child }) => child.kill("SIGKILL")));
  }

  get nodes() {
    return this.#nodes.filter((node) => this.#healthy.has(node));
  }

  get workers() {
    return this.#workers.filter((worker) => this.#healthy.has(worker));
  }

  /** A node that is not running. */
  get spare() {
    return this.#nodes.find((node) => !this.#healthy.has(node));
  }

  #path(name) {
    return join(this.#options.dir, name);
  }

  /** Starts three workers and the nodes at once, so that the workers have to wait. A version is `{binary, packages, release}`. */
  async start(version) {
    writeFileSync(this.#path("starling.toml"), settingsFor(this.#options) + presenceSettingsFor(this.#options));
    writeFileSync(this.#path("cluster.key"), randomBytes(32).toString("hex"), { mode: 0o600 });
    const { nodes: count } = this.#options;
    const ports = await freePorts(count + 1);
    this.#nodes = ports.map((own, index) => {
      const name = `gw-${index}`;
      const flags = ["--node", name, "--data-dir", this.#path(name), "--config", this.#path("starling.toml")];
      flags.push("--cluster-key-file", this.#path("cluster.key"), "--mesh-listen", `127.0.0.1:${own.mesh}`);
      flags.push("--listen", `127.0.0.1:${own.client}`, "--admin-listen", `127.0.0.1:${own.admin}`);
      for (const other of ports.slice(0, count)) if (other !== own) flags.push("--seed", `127.0.0.1:${other.mesh}`);
      return new Node(name, flags, own, {});
    });
    for (const node of this.#options.breaksLinks ? this.#nodes : []) {
      this.#relays.set(node, await LinkRelay.start(() => node.admin));
      node.environment.STARLING_SERVER__ADMIN_URL = this.#relays.get(node).url;
    }
    const workers = this.#nodes.slice(0, 3).map((node) => this.#startWorkerAt(node, version));
    await Promise.all([...workers, ...this.#nodes.slice(0, count).map((node) => this.startNode(node, version))]);
  }

  async startNode(node, { binary } = this.#options.current) {
    node.binary = binary;
    const ready = node.start();
    const log = (text) => appendFileSync(this.#path(`${node.name}.log`), text);
    for (const stream of [node.child.stdout, node.child.stderr]) stream.on("data", log);
    this.#watch(node);
    await ready;
    this.#unsafeAt = now();
    this.#healthy.add(node);
  }

  /** Starts a worker and links it. The middleware of a `broken` version refuses every client. */
  async startWorker(version = this.#options.current) {
    return this.linkWorker(await this.loadWorker(version));
  }

  async #startWorkerAt(node, version) {
    return this.linkWorker(await this.loadWorker(version), node);
  }

  /** Starts a worker's process, which then waits for `linkWorker`. */
  async loadWorker({ packages, release, broken = false } = this.#options.current) {
    const { language, python, groups, tick, closeWindow, signIn, routeBy, presence, dir } = this.#options;
    const [index, name] = [this.#workers.length, `w${this.#workers.length}`];
    const journal = this.#path(`${name}.jsonl`);
    writeFileSync(journal, "");
    const [program, script] = language === "python" ? [python, "application.py"] : [process.execPath, "application.mjs"];
    const settings = { name, journal, groups, tick, packages, closeWindow, signIn, routeBy, presence, dir, broken, ...workerOptions(this.#options, release) };
    const child = spawn(program, [fileURLToPath(new URL(script, import.meta.url)), JSON.stringify(settings)], {
      stdio: ["pipe", "pipe", openSync(this.#path(`${name}.log`), "w")],
      env: { ...process.env, PYTHONPATH: join(packages, "python/src"), PYTHONDONTWRITEBYTECODE: "1" },
    });
    const worker = { index, name, child, journal };
    // `#watch` reports a worker that has exited.
    child.stdin.on("error", () => {});
    this.#workers.push(worker);
    this.#watch(worker);
    await this.command(worker, { command: "ping" });
    return worker;
  }

  async linkWorker(worker, node = this.nodes[worker.index % this.nodes.length]) {
    this.#record.additions.push({ target: worker.name, from: now() });
    await this.command(worker, { command: "link", url: this.#relays.get(node)?.url ?? node.admin });
    this.#healthy.add(worker);
    return worker;
  }

  startBrokenWorker() {
    return this.startWorker({ ...this.#options.current, broken: true });
  }

  #watch(member) {
    const { child, name } = member;
    child.once("exit", (code, signal) => {
      this.#healthy.delete(member);
      if (this.#signalled.has(child) && (code === 0 || signal === "SIGKILL")) return;
      this.#record.failures.push({ kind: "exit", at: now(), text: `${name} exited with ${signal ?? code}: see ${name}.log` });
    });
  }

  async command({ name, child }, command) {
    let replied = false;
    child.stdout.once("data", () => (replied = true));
    child.stdin.write(`${JSON.stringify(command)}\n`);
    await until(() => replied || child.exitCode !== null, WAIT_MS, () => `${name} to reply to ${command.command}`);
    if (!replied) throw new Error(`${name} has exited`);
  }

  /** Records a fault that lasts while `inject` runs. */
  async fault(kind, { name }, inject) {
    const fault = { kind, target: name, from: now(), to: Number.MAX_VALUE };
    this.#record.faults.push(fault);
    await inject();
    fault.to = now();
    if (this.#nodes.some((node) => node.name === name)) this.#unsafeAt = fault.to;
  }

  stop(member) {
    return this.fault("stop", member, () => this.#end(member, "SIGTERM"));
  }

  kill(member) {
    return this.fault("kill", member, () => this.#end(member, "SIGKILL"));
  }

  /** Freezes a process while `during` runs, and then continues it. */
  freeze(member, during) {
    return this.fault("freeze", member, async () => {
      await this.#suspend(member, during);
      member.child.kill("SIGCONT");
      this.#healthy.add(member);
    });
  }

  /** Breaks a worker's links to these nodes for `ms`. The fault lasts until the worker has linked again. */
  unlink(worker, nodes, ms) {
    const relays = nodes.map((node) => this.#relays.get(node));
    return this.fault(nodes.length === this.nodes.length ? "isolate" : "unlink", worker, async () => {
      relays.forEach((relay) => relay.mute(worker.name));
      await pause(MUTE_MS);
      relays.forEach((relay) => relay.cut(worker.name));
      await pause(ms);
      relays.forEach((relay) => relay.restore(worker.name));
      await this.linked(worker);
    });
  }

  /** Waits until a worker has this many links. */
  linked(worker, count = this.nodes.length) {
    return until(async () => (await this.linksOf(worker)).length === count, WAIT_MS, () => `${worker.name} to have ${count} links`);
  }

  /** Loses a process as with its machine: its connections stay open while `during` runs. */
  lose(member, during) {
    return this.fault("kill", member, async () => {
      await this.#suspend(member, during);
      await this.#end(member, "SIGKILL");
    });
  }

  #suspend(member, during) {
    this.#healthy.delete(member);
    freeze(member.child.pid);
    return during();
  }

  async #end(member, signal) {
    let closed = false;
    once(member.child, "close").then(() => (closed = true));
    this.#healthy.delete(member);
    this.#signalled.add(member.child);
    member.child.kill(signal);
    await until(() => closed, WAIT_MS, () => `${member.name} to exit after ${signal}`);
  }

  /** The links of this worker, as the nodes list them. */
  async linksOf({ name }) {
    const { nodes = [] } = await (await this.nodes[0].ask("/api/workers")).json();
    return nodes.flatMap(({ workers }) => workers.filter((worker) => worker.name === name));
  }

  /** Why the running nodes have refused recoveries since the last call: a count for each reason. */
  async refusedRecoveries() {
    const refused = {};
    for (const node of this.nodes) {
      const text = await (await fetch(`${node.admin}/metrics`)).text();
      for (const [, why, count] of text.matchAll(/^starling_recoveries_total\{\w+="(\w+)"\} (\d+)/gm)) {
        const key = `${node.child.pid} ${why}`;
        const added = Number(count) - (this.#recoveries.get(key) ?? 0);
        this.#recoveries.set(key, Number(count));
        if (added > 0 && why !== "recovered") refused[why] = (refused[why] ?? 0) + added;
      }
    }
    return refused;
  }

  /** Waits until the cluster can lose another node, and every worker is linked to every node. */
  async settled() {
    await formed(this.nodes);
    const isSafe = async () => {
      const reports = await Promise.all(this.nodes.map((node) => node.cluster()));
      if (!reports.every((report) => report.safe_to_lose_one)) this.#unsafeAt = now();
      return now() > this.#unsafeAt + REPORT_AGE_MS;
    };
    await until(isSafe, WAIT_MS, () => "the cluster to be safe to lose a node");
    for (const worker of this.workers) await this.linked(worker);
  }

  /** The complete entries of all workers' journals. */
  journals() {
    return this.#workers.flatMap(({ journal }) => entriesOf(journal));
  }

  /** Removes the entries from all workers' journals, and returns them. No worker may be starting, stopping or frozen. */
  async takeJournals() {
    const taken = [];
    for (const worker of this.#workers) {
      const previous = `${worker.journal}.previous`;
      renameSync(worker.journal, previous);
      writeFileSync(worker.journal, "");
      if (this.#healthy.has(worker)) await this.command(worker, { command: "reopen" });
      taken.push(entriesOf(previous));
      rmSync(previous);
    }
    return taken.flat();
  }
}
