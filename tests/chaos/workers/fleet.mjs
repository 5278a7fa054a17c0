// The processes of a trial. The fleet signals nodes and workers, and records each fault that it injects.
//
// `instances.mjs` and `separate.mjs` extend it with the ways in which processes start:
//
// start(version)             starts all processes
// prepareDeploy(worker)      starts a worker's successor, and returns the function that completes the replacement
// replaceCrashed(worker)     links the successor of a worker that was killed
// restartWorkers(meanwhile)  stops all workers, waits for `meanwhile`, and links new ones

import { appendFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { table } from "../../support/certificates.mjs";
import { formed } from "../../support/cluster.mjs";
import { freeze } from "../../support/freeze.mjs";
import { until } from "../../support/wait.mjs";
import { now } from "./clock.mjs";
import { WAIT_MS, offlineAfter } from "./setup.mjs";
import { Workers } from "./workers.mjs";

/**
 * @typedef {object} Member a node or a worker
 * @property {string} name
 * @property {number} pid
 * @property {Promise<{code?: number, signal?: string}>} exited without a status if the process is not a child of the trial
 * @property {Member} [node] the node that supervises a worker
 */

/** A node's report on its peers can be this old. */
const REPORT_AGE_MS = 2500;
const ROUTE_BY = { query: "query:document", namespace: "namespace" };
const settingsFor = ({ routeBy, tls }) => `
workers.history = ["chat:*"]
workers.timeout = "12s"
${routeBy ? `workers.route_by = "${ROUTE_BY[routeBy]}"` : ""}
${tls ? `server.tls = ${table(tls)}` : ""}
`;
const presenceSettingsFor = (options) => (options.presence ? `workers.offline_after = "${offlineAfter(options)}ms"\ncluster.presence_ghost = "2s"\n` : "");

export class Fleet {
  #options;
  #record;
  #nodes = [];
  #processes;
  /** The processes that have started and have received no signal since. */
  #healthy = new Set();
  #ending = new Set();
  #unsafeAt = 0;
  #recoveries = new Map();

  constructor(options, record) {
    [this.#options, this.#record, this.#processes] = [options, record, new Workers(options)];
  }

  get options() {
    return this.#options;
  }

  get processes() {
    return this.#processes;
  }

  get nodes() {
    return this.#nodes.filter((node) => this.#healthy.has(node));
  }

  get workers() {
    return this.#processes.all.filter((worker) => this.#healthy.has(worker));
  }

  /** A node that is not running. */
  get spare() {
    return this.#nodes.find((node) => !this.#healthy.has(node));
  }

  /** The workers that do not depend on this node. */
  workersApartFrom(node) {
    return this.workers.filter((worker) => worker.node !== node);
  }

  path(name) {
    return join(this.#options.dir, name);
  }

  /** Creates the nodes and a spare one with `create(name, index, flags)`, and adds `settings` to their configuration. */
  async createNodes(settings, create) {
    await this.#processes.listen();
    writeFileSync(this.path("starling.toml"), settings + settingsFor(this.#options) + presenceSettingsFor(this.#options));
    this.#nodes = Array.from({ length: this.#options.nodes + 1 }, (_, index) => create(`gw-${index}`, index, ["--config", this.path("starling.toml")]));
    return [...this.#nodes];
  }

  async startNode(node, { binary } = this.#options.current) {
    node.binary = binary;
    const ready = node.start();
    const log = (text) => appendFileSync(this.path(`${node.name}.log`), text);
    for (const stream of [node.child.stdout, node.child.stderr]) stream.on("data", log);
    this.watch(node, node.name);
    await ready;
    this.#unsafeAt = now();
    this.#healthy.add(node);
  }

  /** Links a worker: a separate one to the node at `target.url`, and a supervised one to its own node. */
  async link(worker, target = {}) {
    this.#record.additions.push({ target: worker.name, from: now() });
    await worker.command({ command: "link", ...target });
    this.#healthy.add(worker);
    return worker;
  }

  /** Records a failure if this process exits unexpectedly or with an error. Returns the process. */
  watch(member, log) {
    member.exited.then(({ code, signal }) => {
      this.#healthy.delete(member);
      if (this.#ending.delete(member) && (signal ? signal === "SIGKILL" : !code)) return;
      this.#record.failures.push({ kind: "exit", at: now(), text: `${member.name} exited with ${signal ?? code ?? "an unknown status"}: see ${log}.log` });
    });
    return member;
  }

  /** Records a fault that lasts while `inject` runs. */
  async fault(kind, { name }, inject) {
    const fault = { kind, target: name, from: now(), to: Number.MAX_VALUE };
    this.#record.faults.push(fault);
    await inject();
    fault.to = now();
    if (this.#nodes.some((node) => node.name === name)) this.#unsafeAt = fault.to;
  }

  /** Records a fault that lasts until this process has exited, which it must do soon after `cause` has resolved. */
  expectEnd(kind, member, cause = undefined) {
    let exited = false;
    member.exited.then(() => (exited = true));
    this.#healthy.delete(member);
    this.#ending.add(member);
    return this.fault(kind, member, async () => {
      await cause;
      await until(() => exited, WAIT_MS, () => `${member.name} to exit in a ${kind}`);
    });
  }

  /** Records the end of a process and of the worker that it supervises. `inject` receives both, and causes that end. */
  #end(kind, member, inject) {
    const members = [member, ...this.workers.filter(({ node }) => node === member)];
    const injected = Promise.resolve(members).then(inject);
    return Promise.all(members.map((each) => this.expectEnd(kind, each, injected)));
  }

  stop(member) {
    return this.#end("stop", member, () => process.kill(member.pid, "SIGTERM"));
  }

  kill(member) {
    return this.lose(member, () => {});
  }

  /** Ends all nodes after a trial. The workers that they supervise end with them. */
  killAll() {
    for (const { child } of this.#nodes) child?.kill("SIGKILL");
  }

  /** Loses a process as with its machine: its connections stay open while `during` runs. */
  lose(member, during) {
    return this.#end("kill", member, async (members) => {
      members.forEach(({ pid }) => freeze(pid));
      await during();
      // A worker may be gone as soon as its supervisor is.
      members.toReversed().forEach(({ pid }) => process.kill(pid, "SIGKILL"));
    });
  }

  /** Freezes a process while `during` runs, and then continues it. */
  freeze(member, during) {
    return this.fault("freeze", member, async () => {
      this.#healthy.delete(member);
      freeze(member.pid);
      await during();
      process.kill(member.pid, "SIGCONT");
      this.#healthy.add(member);
    });
  }

  /** Waits until a worker has this many links. */
  linked(worker, count = this.nodes.length) {
    return until(async () => (await this.linksOf(worker)).length === count, WAIT_MS, () => `${worker.name} to have ${count} links`);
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
}
