// What only root on the node can do. These functions work in the cluster of xtask/k8s/cluster.sh and in no other.

import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:https";
import { execute } from "./cluster.mjs";
import { sample } from "./ports.mjs";
import { waitFor } from "../support/report.mjs";

/** @typedef {import("./pods.mjs").Pod} Pod */

const CLUSTER = "/var/lib/cluster";
const METRICS_API = { group: "custom.metrics.k8s.io", version: "v1beta2" };

/**
 * The id of the node's process in a pod.
 * @param {Pod} pod
 */
export function processOf({ container }) {
  return Number(readFileSync(`/run/containerd/io.containerd.runtime.v2.task/k8s.io/${container}/init.pid`, "utf8"));
}

/**
 * Fills a pod's memory until the kernel kills the node's process, and then the filler.
 * @param {Pod} pod
 */
export async function exhaustMemory(pod) {
  const id = processOf(pod);
  const [, path] = /^\d+:memory:(.*)$/m.exec(readFileSync(`/proc/${id}/cgroup`, "utf8"));
  const group = `/sys/fs/cgroup/memory${path}`;
  if (Number(readFileSync(`${group}/memory.limit_in_bytes`, "utf8")) > 2 ** 33) {
    throw new Error(`${pod.name} has no memory limit below 8 GiB`);
  }
  writeFileSync(`/proc/${id}/oom_score_adj`, "1000");
  // The filler always ends by a signal.
  await execute("sh", ["-c", 'echo $$ >"$0/cgroup.procs" && exec tail /dev/zero', group]).catch(() => {});
}

/**
 * Drops all packets between a pod and its peers while `during` runs.
 * @param {Pod} pod
 * @param {Pod[]} peers
 * @param {() => Promise<unknown>} during
 */
export async function partitioned(pod, peers, during) {
  const nft = (rules) => execute("nsenter", [`--target=${processOf(pod)}`, "--net", "nft", "-f", "-"], rules);
  const [family, addresses] = [pod.ip.includes(":") ? "ip6" : "ip", peers.map(({ ip }) => ip).join(", ")];
  await nft(`table inet partition {
    chain incoming { type filter hook input priority 0; ${family} saddr { ${addresses} } drop; }
    chain outgoing { type filter hook output priority 0; ${family} daddr { ${addresses} } drop; }
  }\n`);
  await during();
  await nft("delete table inet partition\n");
}

/**
 * Makes CoreDNS cache the cluster's names for 30 seconds while `during` runs.
 * @param {() => Promise<unknown>} during
 */
export async function withDnsCache(during) {
  const original = readFileSync(`${CLUSTER}/Corefile`, "utf8");
  const reloads = () => readFileSync("/var/log/coredns.log", "utf8").split("Reloading complete").length;
  const configure = async (text) => {
    const before = reloads();
    writeFileSync(`${CLUSTER}/Corefile`, text);
    await waitFor("CoreDNS to reload", () => reloads() > before);
  };
  await configure(original.replace("# cache 30", "cache 30"));
  try {
    await during();
  } finally {
    await configure(original);
  }
}

/**
 * Serves the pods' `starling_connections` to the autoscaler while `during` runs, as prometheus-adapter would.
 * @param {import("./installation.mjs").Installation} installation
 * @param {() => Promise<unknown>} during
 */
export async function withMetricsApi(installation, during) {
  const [apiVersion, metric] = [`${METRICS_API.group}/${METRICS_API.version}`, "starling_connections"];
  const value = async ({ name }) => ({
    describedObject: { apiVersion: "v1", kind: "Pod", namespace: installation.namespace, name },
    metric: { name: metric },
    timestamp: new Date().toISOString(),
    value: String(sample(await installation.admin(name, "/metrics"), metric)),
  });
  const reply = async (path) => {
    if (path === `/apis/${apiVersion}`) {
      const resources = [{ name: `pods/${metric}`, namespaced: true, kind: "MetricValueList", verbs: ["get"] }];
      return { apiVersion: "v1", kind: "APIResourceList", groupVersion: apiVersion, resources };
    }
    if (!path.endsWith(`/${metric}`)) return undefined;
    // As with Prometheus, a pod that does not reply has no value.
    const results = await Promise.allSettled(installation.pods.all().map(value));
    return { apiVersion, kind: "MetricValueList", items: results.flatMap((result) => result.value ?? []) };
  };
  const tls = { cert: readFileSync(`${CLUSTER}/admin.crt`), key: readFileSync(`${CLUSTER}/admin.key`) };
  const server = createServer(tls, async (request, response) => {
    const body = await reply(request.url.split("?")[0]);
    response.writeHead(body ? 200 : 404, { "content-type": "application/json" }).end(JSON.stringify(body));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");

  const service = { name: "metrics", namespace: installation.namespace };
  const name = `${METRICS_API.version}.${METRICS_API.group}`;
  const spec = { ...METRICS_API, groupPriorityMinimum: 100, versionPriority: 100, insecureSkipTLSVerify: true };
  const external = { type: "ExternalName", externalName: "localhost" };
  try {
    await installation.apply({ apiVersion: "v1", kind: "Service", metadata: service, spec: external });
    await installation.apply({
      apiVersion: "apiregistration.k8s.io/v1",
      kind: "APIService",
      metadata: { name },
      spec: { ...spec, service: { ...service, port: server.address().port } },
    });
    await during();
  } finally {
    await installation.kubectl("delete", "apiservice", name, "--ignore-not-found");
    server.close().closeAllConnections();
  }
}
