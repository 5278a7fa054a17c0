// An application's unedited image under `starling start`, installed with the files of the guide: by the chart, or as a
// Deployment of its own.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { parseAllDocuments } from "yaml";
import { shown } from "../support/page.mjs";
import { Installation, liveNodes } from "./installation.mjs";
import { CHART, Chart, DRAIN_WINDOW_S, image, newKey, writeFromGuide } from "./manifests.mjs";
import { Pods } from "./pods.mjs";
import { TIMEOUT_MS, waitFor } from "../support/report.mjs";

/**
 * The settings with which a trial deploys the application to Kubernetes.
 * @typedef {object} Release
 * @property {"statefulset" | "deployment"} workload
 * @property {"node" | "musl" | "python"} runtime The tag of an image of xtask/src/k8s/application.rs.
 * @property {string} [version] The `VERSION` of tests/instances/server.mjs: a number, or the name of a defect.
 * @property {number} [replicas]
 * @property {string[]} [replay] The events of `--replay`.
 * @property {boolean} [balance] The Helm chart's `balance` value.
 * @property {boolean} [isReadOnly] Whether the root of the Deployment's container is read-only.
 * @property {number} [lingerS] The Deployment's `--linger`, in seconds.
 * @property {Record<string, string>} [variables] Further variables of the application's container.
 */

/** Six pods must fit on one small machine. */
const RESOURCES = { requests: { cpu: "200m", memory: "128Mi" }, limits: { memory: "1Gi" } };
/** The trials require that no client misses an event. */
const FLAGS = ["--recover"];
/** The only folder to which a container with a read-only root can write. */
export const WRITABLE = "/writable";

export class Unedited extends Installation {
  userCount = 30;
  /** @type {Release} */
  #release;

  /** @param {Release} release */
  async install(release) {
    const isChart = release.workload === "statefulset";
    // The image keeps its user, which may be root, and its capabilities.
    await this.createNamespace("baseline");
    this.name = isChart ? "chat-starling" : "chat";
    this.pods = new Pods(this, isChart ? "app.kubernetes.io/name=starling" : "app=chat");
    if (isChart) this.source = new Chart(this);
    else await this.kubectl("create", "secret", "generic", "chat-cluster", `--from-literal=secret=${newKey()}`);
    await this.update(release);
    if (!isChart) await this.kubectl("expose", "deployment", "chat", "--port=80", "--target-port=8080");
    const { clusterIP } = (await this.get("service", this.name)).spec;
    this.addresses = { service: { client: clusterIP.includes(":") ? `[${clusterIP}]` : clusterIP } };
    await this.healthy();
  }

  /** @param {Partial<Release>} changes */
  update(changes) {
    this.#release = { ...this.#release, ...changes };
    const { workload, runtime, version = "1", replicas = 3, replay = [], variables } = this.#release;
    this.replicas = replicas;
    const application = {
      image: `chat:${runtime}`,
      command: runtime === "python" ? ["python", "server.py"] : ["node", "server.mjs"],
      env: Object.entries({ VERSION: version, ...variables }).map(([name, value]) => ({ name, value })),
      resources: RESOURCES,
    };
    return workload === "statefulset" ? this.#applyChart({ ...application, replay, flags: FLAGS }) : this.#applyDeployment(application);
  }

  /** @param {object} application The chart's values of that name. */
  #applyChart(application) {
    const config = { drain: { window: `${DRAIN_WINDOW_S}s` }, store: { history: { size: 100_000, ttl: "12h" } } };
    const values = { replicas: this.replicas, image: image(this, {}), minReadySeconds: 2, balance: this.#release.balance, application, config };
    const files = [writeFromGuide("application.yaml", this.folder), join(this.folder, "values.json")];
    writeFileSync(files[1], JSON.stringify(values, null, 2));
    return this.source.helm("upgrade", "--install", "chat", CHART, ...files.map((file) => `--values=${file}`));
  }

  /** @param {{ image: string, command: string[], env: object[], resources: object }} application */
  #applyDeployment({ command, env, ...fields }) {
    const items = parseAllDocuments(shown("how-to/kubernetes.md", "deployment.yaml")).map((document) => document.toJS());
    const { spec } = items.find(({ kind }) => kind === "Deployment");
    const { initContainers, containers } = spec.template.spec;
    spec.replicas = this.replicas;
    initContainers[0].image = this.settings.cluster.images.current;
    const { replay = [], isReadOnly, lingerS } = this.#release;
    containers[0].command.splice(-1, 0, ...FLAGS, ...replay.map((name) => `--replay=${name}`));
    if (lingerS) {
      containers[0].command.splice(-1, 0, `--linger=${lingerS}s`);
      spec.template.spec.terminationGracePeriodSeconds = lingerS + 60;
    }
    if (isReadOnly) {
      containers[0].securityContext = { readOnlyRootFilesystem: true };
      containers[0].volumeMounts.push({ name: "writable", mountPath: WRITABLE });
      spec.template.spec.volumes.push({ name: "writable", emptyDir: {} });
    }
    Object.assign(containers[0], fields, { args: command, env: [...containers[0].env, ...env] });
    return this.apply({ apiVersion: "v1", kind: "List", items });
  }

  /** The client connections of each running node. @returns {Promise<number[]>} */
  async connections() {
    const { members } = JSON.parse(await this.cli("status", "--json")).cluster;
    return members.filter(({ state }) => state === "alive").map(({ connections }) => connections);
  }

  rolledOut(ms = this.replicas * TIMEOUT_MS) {
    return this.kubectl("rollout", "status", this.#release.workload, this.name, `--timeout=${ms}ms`);
  }

  /** Runs a `starling` command in the first pod. @param {string[]} args */
  cli(...args) {
    return this.#cliIn(this.pods.all()[0].name, args);
  }

  /** @param {string} pod @param {string[]} args */
  #cliIn(pod, args) {
    return this.kubectl("exec", pod, "--", "/opt/starling/bin/starling", ...args);
  }

  /** Waits until exactly the wanted pods exist, and `starling status` succeeds in each and counts all of them. */
  async healthy() {
    await waitFor(`${this.replicas} healthy pods`, async () => {
      const pods = this.readyPods();
      for (const { name } of pods) {
        const nodes = liveNodes(JSON.parse(await this.#cliIn(name, ["status", "--json"])).cluster);
        if (nodes.length !== pods.length) throw new Error(`${name} knows ${nodes}`);
      }
      return true;
    });
  }
}
