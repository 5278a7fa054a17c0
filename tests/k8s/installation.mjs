// One installation of Starling in a namespace of its own, with its stored history and its clients, or its workers.

import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { get } from "node:http";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { Clients } from "./clients.mjs";
import { execute } from "./cluster.mjs";
import { Chart, Overlay } from "./manifests.mjs";
import { Pods } from "./pods.mjs";
import { openPorts, sample } from "./ports.mjs";
import { check, checkNone, seconds, TIMEOUT_MS, waitFor } from "../support/report.mjs";

/** @typedef {import("./manifests.mjs").Variant} Variant */

/** How long the nodes must keep reporting health. It exceeds two seconds, the maximum age of a report's values. */
const STEADY_MS = 2_500;
const REQUEST_TIMEOUT_MS = 5_000;

/** @param {{ members: { node: string, state: string }[] }} report */
export const liveNodes = (report) => report.members.filter(({ state }) => state === "alive").map(({ node }) => node);

export class Installation {
  /** The name of the StatefulSet and of the Service. */
  name = "starling";
  namespace = "";
  /** The number of pods that is wanted. */
  replicas = 3;
  /** The number of clients in a trial with an application. */
  userCount = 100;
  /** @type {Chart | Overlay} */
  source;
  /** @type {Pods} */
  pods;
  /** @type {Pods | undefined} */
  workers;
  /** @type {Record<string, import("./ports.mjs").Addresses>} */
  addresses = {};
  /** @type {Clients} */
  clients;
  /** @type {string | undefined} The file with the only certificate that new clients trust. */
  certificate;
  #purpose;
  /** @type {Variant} */
  #variant = {};
  #key = "";
  #megabytes = 0;

  /**
   * @param {import("./cluster.mjs").Cluster} cluster
   * @param {import("./main.mjs").Settings} settings
   * @param {string} purpose
   */
  constructor(cluster, settings, purpose) {
    this.cluster = cluster;
    this.settings = settings;
    this.folder = join(settings.folder, purpose);
    this.#purpose = purpose;
  }

  /** @param {"restricted" | "baseline"} standard The Pod Security Standard to enforce. */
  async createNamespace(standard) {
    mkdirSync(this.folder);
    this.namespace = await this.cluster.createNamespace(this.#purpose, standard);
  }

  /**
   * Installs three nodes. Unless the variant is `empty`, waits for them. Without workers, it also stores the history.
   * @param {Variant} variant
   */
  async install(variant) {
    const { from, history } = this.settings.trials;
    await this.createNamespace("restricted");
    this.pods = new Pods(this, "statefulset.kubernetes.io/pod-name");
    if (variant.workers) this.workers = new Pods(this, "app.kubernetes.io/name=starling-worker");
    if (variant.prefix) this.name = `${variant.prefix}-starling`;
    if (variant.tls) await this.issueCertificate("first");
    this.source = from === "chart" ? new Chart(this) : new Overlay(this, from);
    await this.update(variant);
    this.addresses = await openPorts(this);

    const keyFile = join(this.folder, "admin.key");
    this.#key = atob((await this.get("secret", this.source.keySecret)).data["admin.key"]).trim();
    writeFileSync(keyFile, this.#key, { mode: 0o600 });
    if (variant.workers) return void (await this.healthy());
    this.clients = new Clients(this, { api: this.addresses.service.admin, keyFile, megabytes: history });
    if (variant.empty) return;
    await this.healthy();
    const began = performance.now();
    await this.clients.request("fill");
    this.#megabytes = history;
    console.log(`stored ${history} MB of history in ${seconds(performance.now() - began)}`);
    await this.healthy();
  }

  /**
   * Applies the manifests with these changes.
   * @param {Variant} changes
   */
  update(changes) {
    this.#variant = { ...this.#variant, ...changes };
    this.replicas = changes.nodes ?? this.replicas;
    return this.source.apply(this.#variant);
  }

  /** The checks after every trial: no container failed, and all history can be read. */
  async verify() {
    if (this.#megabytes > 0) {
      const { messages, findings } = await this.clients.request("read");
      const verdict = findings || "all intact";
      check(!findings, `read back ${this.#megabytes} MB of history, ${messages} messages: ${verdict}`);
    }
    const failures = [this.pods, this.workers].flatMap((pods) => pods?.takeFailures() ?? []);
    checkNone(failures, "no container failed unexpectedly");
  }

  /** Saves what Kubernetes knows about the installation, to explain a failure. */
  async saveState() {
    const commands = [this.kubectl("describe", "all,pvc"), this.kubectl("events")];
    const outputs = await Promise.all(commands.map((command) => command.catch((error) => error.message)));
    writeFileSync(join(this.folder, "state.txt"), outputs.join("\n"));
  }

  async remove() {
    this.clients?.stop();
    this.pods?.stop();
    this.workers?.stop();
    if (this.namespace) await this.kubectl("delete", "namespace", this.namespace, "--wait=false");
  }

  /** @param {string[]} args */
  kubectl(...args) {
    return this.cluster.kubectl([`--namespace=${this.namespace}`, ...args]);
  }

  /**
   * @param {string[]} what
   * @returns {Promise<any>}
   */
  async get(...what) {
    return JSON.parse(await this.kubectl("get", "--output=json", ...what));
  }

  /** @param {object} object */
  apply(object) {
    return this.cluster.kubectl([`--namespace=${this.namespace}`, "apply", "--output=json", "--filename=-"], object);
  }

  /**
   * Runs a `starling` command with the admin key in the first pod.
   * @param {string[]} args
   */
  cli(...args) {
    return this.kubectl("exec", `${this.name}-0`, "--", "/starling", ...args, "--key-file", this.source.keyFile);
  }

  /**
   * Scales, and waits until the removed pods are gone and the others are healthy.
   * @param {number} replicas
   */
  async scale(replicas) {
    await this.setReplicas(replicas);
    await this.healthy();
  }

  /** @param {number} replicas */
  async setReplicas(replicas) {
    this.replicas = replicas;
    await this.kubectl("scale", "statefulset", this.name, `--replicas=${replicas}`);
  }

  /** Waits until every pod has the current template. */
  async rolledOut() {
    await this.kubectl("rollout", "status", "statefulset", this.name, `--timeout=${this.replicas * TIMEOUT_MS}ms`);
  }

  /**
   * Writes a new self-signed certificate to the Secret `starling-tls`. New clients then trust only that one.
   * @param {string} label
   */
  async issueCertificate(label) {
    const [certificate, key] = ["crt", "key"].map((ending) => join(this.folder, `${label}.${ending}`));
    const options = "req -x509 -newkey rsa:2048 -nodes -subj /CN=starling -addext basicConstraints=CA:FALSE".split(" ");
    const names = `subjectAltName=DNS:starling,IP:${this.cluster.address}`;
    await execute("openssl", [...options, "-addext", names, "-out", certificate, "-keyout", key]);
    const stringData = { "tls.crt": readFileSync(certificate, "utf8"), "tls.key": readFileSync(key, "utf8") };
    const metadata = { name: "starling-tls" };
    await this.apply({ apiVersion: "v1", kind: "Secret", type: "kubernetes.io/tls", metadata, stringData });
    this.certificate = certificate;
  }

  /**
   * The body of a GET on a pod's admin port. Fails unless the status is 200.
   * @param {string} pod
   * @param {string} path
   */
  async admin(pod, path) {
    const headers = { authorization: `Bearer ${this.#key}` };
    const options = { headers, agent: false, signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS) };
    const url = `http://${this.addresses[pod].admin}${path}`;
    const response = await new Promise((resolve, reject) => get(url, options, resolve).on("error", reject));
    const body = await text(response);
    if (response.statusCode !== 200) throw new Error(`${pod} replied ${response.statusCode} to ${path}: ${body}`);
    return body;
  }

  /**
   * A metric's value on each pod, by ordinal.
   * @param {string} metric
   */
  metric(metric) {
    return Promise.all(this.pods.all().map(async ({ name }) => sample(await this.admin(name, "/metrics"), metric)));
  }

  /**
   * Waits until exactly the wanted pods exist, all are ready, and each reports a cluster of all of them that can lose
   * a node and is linked to all workers. Returns the milliseconds until that state began.
   */
  async healthy() {
    const began = performance.now();
    let since;
    await waitFor(`${this.replicas} healthy pods`, async () => {
      try {
        await this.#assertHealthy();
        since ??= performance.now();
        if (this.replicas === 0) return true;
        return performance.now() - since > STEADY_MS && (await this.cli("status"));
      } catch (error) {
        since = undefined;
        throw error;
      }
    });
    return since - began;
  }

  /** The pods. Fails unless exactly the wanted ones exist, and all are ready. */
  readyPods() {
    const pods = this.pods.all();
    const ready = pods.filter((pod) => pod.ready).length;
    if (pods.length !== this.replicas || ready !== pods.length) throw new Error(`${ready} of ${pods.length} are ready`);
    return pods;
  }

  async #assertHealthy() {
    const pods = this.readyPods();
    for (const { name } of pods) {
      const report = JSON.parse(await this.admin(name, "/api/cluster"));
      if (liveNodes(report).length !== pods.length) throw new Error(`${name} knows only ${liveNodes(report)}`);
      if (!report.safe_to_lose_one) throw new Error(`${name} reports: ${report.unsafe_because}`);
    }
    if (this.workers) await this.#assertLinked();
  }

  async #assertLinked() {
    const [pods, wanted] = [this.workers.all(), this.#variant.workers];
    const ready = pods.filter((pod) => pod.ready).length;
    if (pods.length !== wanted || ready !== wanted) throw new Error(`${ready} of ${pods.length} workers are ready`);
    const linked = await this.metric("starling_workers");
    if (linked.some((count) => count !== wanted)) throw new Error(`the nodes have ${linked} workers`);
  }

  /**
   * Connects the clients, runs `disrupt`, waits until the cluster is healthy, and checks what the clients received.
   * Clients use the Service, unless one pod will be `isolated`: they then use the pods, so that their side is known.
   * @param {string} fault
   * @param {() => Promise<unknown>} disrupt
   * @param {string} [isolated]
   * @returns {Promise<{ disconnected: number, peak: number, outage: number }>} The number of clients that lost their
   *   connection, the most reconnects in one second, and the p99 outage in milliseconds.
   */
  async underLoad(fault, disrupt, isolated) {
    const endpoint = (name) => ({ name, address: this.addresses[name].client, certificate: this.certificate });
    const nodes = () => this.pods.all().map(({ name }) => endpoint(name));
    await this.clients.request("begin", { endpoints: isolated ? nodes() : [endpoint("service")], isolated });
    // The guarantees cover the loss of one node from a healthy cluster.
    await this.healthy();
    await disrupt();
    const healed = Math.round(await this.healthy());
    const result = await this.clients.request("end", { fault, nodes: nodes(), healed_ms: healed });
    check(result.clean, "clients received every message once, in order and in time");
    return result;
  }
}
