// Installs or updates Starling from the Helm chart or from a kustomize overlay, with the settings that trials need.

import { randomBytes } from "node:crypto";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join, relative } from "node:path";
import { fileURLToPath } from "node:url";
import { execute } from "./cluster.mjs";

/**
 * @typedef {object} Variant How an installation differs from the default.
 * @property {boolean} [empty] Do not wait for the pods, and store no history.
 * @property {string} [prefix] The Helm release or kustomize's `namePrefix`, which is put before all object names.
 * @property {"current" | "next"} [image]
 * @property {boolean} [released] Use the image and the manifests of the latest release.
 * @property {boolean} [tls] Serve the certificate in the Secret `starling-tls`.
 * @property {boolean} [redis] Bridge to a Redis on the node.
 * @property {number} [connectionsPerPod] Add the autoscaler, with this target.
 * @property {number} [nodes] The number of nodes. Only with `workers`; other trials use `kubectl scale`.
 * @property {number} [workers] Run this many workers, with the settings of the guide.
 * @property {string} [version] Of the workers: see application.mjs.
 * @property {Record<string, string>} [env]
 * @property {Record<string, unknown>} [limits]
 *
 * @typedef {import("./installation.mjs").Installation} Installation
 */

const ROOT = fileURLToPath(new URL("../..", import.meta.url));
export const CHART = join(ROOT, "k8s/chart");
export const DRAIN_WINDOW_S = 5;
export const REDIS_PORT = 6379;
/** The test clients share one address. */
const ADDRESS_LIMITS = { per_ip: 0, per_ip_rate: 0 };
const LIMITS = { ...ADDRESS_LIMITS, messages_per_second: 0, bytes_per_second: "0B", joins_per_second: 0 };
/** The test clients have no tokens, and publish without joining. */
const NAMESPACE = {
  name: "/",
  recovery: true,
  ...Object.fromEntries(["join", "publish", "history", "presence"].map((action) => [`allow_${action}`, "anonymous"])),
};
/** The autoscaler reacts in seconds instead of minutes. */
const BEHAVIOR = {
  scaleUp: { stabilizationWindowSeconds: 5, policies: [{ type: "Percent", value: 100, periodSeconds: 10 }] },
  scaleDown: { stabilizationWindowSeconds: 10, policies: [{ type: "Pods", value: 1, periodSeconds: 15 }] },
};

export const newKey = () => randomBytes(32).toString("base64");

/** @param {Record<string, string>} values */
const variables = (values) => Object.entries(values).map(([name, value]) => ({ name: `STARLING_${name}`, value }));

/**
 * Writes a file of the guide to a folder, and returns its path.
 * @param {string} name
 * @param {string} folder
 */
export function writeFromGuide(name, folder) {
  const guide = readFileSync(join(ROOT, "docs/how-to/kubernetes.md"), "utf8");
  writeFileSync(join(folder, name), guide.split(` file=${name}\n`)[1].split("```")[0]);
  return join(folder, name);
}

/**
 * @param {Installation} installation
 * @param {Variant} variant
 */
function environment({ settings, cluster }, variant) {
  if (variant.workers) return variables({ DRAIN__WINDOW: `${DRAIN_WINDOW_S}s` });
  const redis = { BRIDGE__REDIS__URL: `redis://${cluster.socketAddress(REDIS_PORT)}`, BRIDGE__REDIS__MODE: "both" };
  return variables({
    AUTH__ANONYMOUS: "true",
    DRAIN__WINDOW: `${DRAIN_WINDOW_S}s`,
    // Clients detect a failed node quickly.
    SOCKETIO__PING_INTERVAL: "2s",
    SOCKETIO__PING_TIMEOUT: "6s",
    // No retention limit is reached, so every acknowledged message must stay readable.
    STORE__MAX_BYTES: `${1024 + 8 * settings.trials.history}MiB`,
    STORE__HISTORY__SIZE: "100000",
    STORE__HISTORY__TTL: "12h",
    ...(variant.redis && redis),
    ...variant.env,
  });
}

/**
 * @param {Installation} installation
 * @param {Variant} variant
 */
export function image({ settings }, variant) {
  const full = settings.cluster.images[variant.released ? "released" : (variant.image ?? "current")];
  const [, repository, tag] = /^([^@]+):([^:/]+)$/.exec(full) ?? [];
  if (!tag) throw new Error(`the image ${full} must have the form NAME:TAG`);
  return { repository, tag };
}

/**
 * The folder `k8s` of this tree or of the latest release.
 * @param {Installation} installation
 * @param {Variant} variant
 */
async function manifests({ folder, settings }, { released }) {
  if (!released) return join(ROOT, "k8s");
  const archive = join(folder, "released.tar");
  await execute("git", ["-C", ROOT, "archive", "--output", archive, settings.releasedCommit, "k8s"]);
  await execute("tar", ["-xf", archive, "-C", folder]);
  return join(folder, "k8s");
}

/** The chart, with the values for a small cluster and the guide's for workers. It generates its own keys. */
export class Chart {
  keySecret = "starling-cluster-key";
  keyFile = "/etc/starling-key/admin.key";
  #installation;

  /** @param {Installation} installation */
  constructor(installation) {
    this.#installation = installation;
  }

  /** @param {Variant} variant */
  async apply(variant) {
    const { prefix, connectionsPerPod: connections } = variant;
    const values = {
      image: image(this.#installation, variant),
      extraEnv: environment(this.#installation, variant),
      config: { namespace: [NAMESPACE], limits: { ...LIMITS, ...variant.limits } },
      ...(variant.tls && { tls: { secretName: "starling-tls" } }),
      ...(connections && { autoscaling: { enabled: true, connections, behavior: BEHAVIOR } }),
      ...(variant.workers && this.#workerValues(variant)),
    };
    const { folder } = this.#installation;
    const file = join(folder, "values.json");
    writeFileSync(file, JSON.stringify(values, null, 2));
    this.keySecret = `${this.#installation.name}-cluster-key`;
    const chart = join(await manifests(this.#installation, variant), "chart");
    const files = [join(chart, "values-local.yaml"), file];
    if (variant.workers) {
      const guide = ["values.yaml", "workers.yaml"].map((name) => writeFromGuide(name, folder));
      files.unshift(join(chart, "values-production.yaml"), ...guide);
    }
    await this.helm("upgrade", "--install", prefix ?? "starling", chart, ...files.map((path) => `--values=${path}`));
  }

  /** @param {Variant} variant */
  #workerValues({ nodes = 3, workers, version }) {
    const { application } = this.#installation.settings.cluster.images;
    return {
      replicas: nodes,
      requireSeparateMachines: false,
      config: { limits: ADDRESS_LIMITS },
      workers: { image: application, replicas: workers, env: [{ name: "VERSION", value: version }] },
    };
  }

  /** @param {string[]} args */
  helm(...args) {
    const { settings, namespace } = this.#installation;
    return execute(settings.helm, [`--kubeconfig=${settings.cluster.kubeconfig}`, `--namespace=${namespace}`, ...args]);
  }
}

/** An overlay of k8s/overlays, referenced from a kustomization as a user would write it. */
export class Overlay {
  #installation;
  #name;
  #applied = false;

  /**
   * @param {Installation} installation
   * @param {string} name
   */
  constructor(installation, name) {
    this.#installation = installation;
    this.#name = name;
    this.keySecret = name === "production" ? "starling-auth" : "starling-cluster-key";
    this.keyFile = name === "production" ? "/etc/starling-auth/admin.key" : "/etc/starling-key/admin.key";
  }

  /** @param {Variant} variant */
  async apply(variant) {
    const installation = this.#installation;
    const folder = join(installation.folder, "overlay");
    const k8s = await manifests(installation, variant);
    mkdirSync(folder, { recursive: true });
    writeFileSync(join(folder, "starling.toml"), this.#configuration(k8s, variant));
    const kustomization = this.#kustomization(relative(folder, k8s), variant);
    writeFileSync(join(folder, "kustomization.yaml"), JSON.stringify(kustomization, null, 2));
    if (!this.#applied) await this.#createSecrets();
    await installation.kubectl("apply", "--kustomize", folder);
    this.#applied = true;
  }

  async #createSecrets() {
    const secrets = { "starling-cluster-key": ["cluster", "admin", "worker"], "starling-auth": ["jwt", "publish", "admin"] };
    for (const [name, keys] of Object.entries(secrets)) {
      const stringData = Object.fromEntries(keys.map((key) => [`${key}.key`, newKey()]));
      await this.#installation.apply({ apiVersion: "v1", kind: "Secret", metadata: { name }, stringData });
    }
  }

  /**
   * The overlay's starling.toml, with the trials' limits and their namespace or workers.
   * @param {string} k8s
   * @param {Variant} variant
   */
  #configuration(k8s, variant) {
    const folder = this.#name === "production" ? "overlays/production" : "base";
    const own = readFileSync(join(k8s, folder, "starling.toml"), "utf8");
    const [beforeNamespaces] = own.split(/^\[\[namespace]]$/m);
    const table = (values) => Object.entries(values).map(([key, value]) => `${key} = ${JSON.stringify(value)}`);
    if (variant.workers) {
      // As components/workers prescribes.
      const key = table({ role: "worker", key_file: "/etc/starling-key/worker.key" });
      const tables = ["[workers]", "enabled = true", "[[admin.keys]]", ...key];
      const withoutAuth = beforeNamespaces.replace(/^\[auth][^[]*/m, "");
      return [withoutAuth, ...tables, "[limits]", ...table(ADDRESS_LIMITS), ""].join("\n");
    }
    const limits = table({ ...LIMITS, ...variant.limits });
    return [beforeNamespaces, "[[namespace]]", ...table(NAMESPACE), "[limits]", ...limits, ""].join("\n");
  }

  /**
   * @param {string} k8s
   * @param {Variant} variant
   */
  #kustomization(k8s, variant) {
    const { repository, tag } = image(this.#installation, variant);
    // Five pods must fit on one small machine.
    const resources = { requests: { cpu: "50m", memory: "96Mi" } };
    const container = { name: "starling", env: environment(this.#installation, variant), resources };
    const spec = { template: { spec: { affinity: null, containers: [container] } } };
    const statefulSet = { apiVersion: "apps/v1", kind: "StatefulSet", metadata: { name: "starling" }, spec };
    const patches = [{ patch: JSON.stringify(statefulSet) }];
    const components = variant.tls ? [`${k8s}/components/tls`] : [];
    if (variant.connectionsPerPod) {
      const target = { type: "AverageValue", averageValue: String(variant.connectionsPerPod) };
      const operations = [
        { op: "replace", path: "/spec/metrics/0/pods/target", value: target },
        { op: "replace", path: "/spec/behavior", value: BEHAVIOR },
      ];
      components.push(`${k8s}/components/hpa`);
      patches.push({ target: { kind: "HorizontalPodAutoscaler" }, patch: JSON.stringify(operations) });
    }
    if (variant.workers) {
      components.push(`${k8s}/components/workers`, `${k8s}/components/worker-pages`);
      patches.push(...this.#workerPatches(variant));
    }
    return {
      namePrefix: variant.prefix && `${variant.prefix}-`,
      resources: [`${k8s}/overlays/${this.#name}`],
      components,
      images: [{ name: "starling", newName: repository, newTag: tag }],
      configMapGenerator: [{ name: "starling-config", behavior: "replace", files: ["starling.toml"] }],
      patches,
    };
  }

  /** @param {Variant} variant */
  #workerPatches({ nodes = 3, workers, version }) {
    const { application } = this.#installation.settings.cluster.images;
    const [env, resources] = [[{ name: "VERSION", value: version }], { requests: { cpu: "250m" } }];
    const template = { spec: { containers: [{ name: "worker", image: application, env, resources }] } };
    return [
      { kind: "StatefulSet", metadata: { name: "starling" }, spec: { replicas: nodes } },
      { kind: "Deployment", metadata: { name: "starling-worker" }, spec: { replicas: workers, template } },
    ].map((object) => ({ patch: JSON.stringify({ apiVersion: "apps/v1", ...object }) }));
  }
}
