// Trials that take away a pod, a volume, the network, fresh DNS records or Redis.

import { Resolver } from "node:dns/promises";
import { once } from "node:events";
import { pause } from "../../support/wait.mjs";
import { liveNodes } from "../installation.mjs";
import { exhaustMemory, partitioned, processOf, withDnsCache } from "../machine.mjs";
import { REDIS_PORT } from "../manifests.mjs";
import { check, checkNone, sum, waitFor } from "../../support/report.mjs";

/** @typedef {import("../main.mjs").Trial} Trial */
/** @typedef {import("../installation.mjs").Installation} Installation */
/** @typedef {import("../pods.mjs").Pod} Pod */

const SIGKILL_EXIT_CODE = 137;
/** Long enough for the other nodes to declare the pod down. */
const PARTITION_MS = 10_000;
const REDIS_DOWNTIME_MS = 3_000;

/**
 * Waits until Kubernetes has created another pod in the place of this one.
 * @param {Installation} installation
 * @param {Pod} old
 */
function replaced({ pods }, old) {
  return waitFor(`a new ${old.name}`, () => pods.all().some(({ name, uid }) => name === old.name && uid !== old.uid));
}

/** @type {Trial} */
export const kill = {
  name: "kill",
  summary: "a pod is deleted with a grace period of one second, so the kubelet kills it during its drain",
  async run(installation) {
    await installation.underLoad("a killed pod", async () => {
      const pod = installation.pods.all()[1];
      await installation.kubectl("delete", "pod", pod.name, "--grace-period=1");
      const failure = await installation.pods.nextFailure();
      check(failure.pod === pod.name && failure.exitCode === SIGKILL_EXIT_CODE, `SIGKILL: ${JSON.stringify(failure)}`);
      await replaced(installation, pod);
    });
  },
};

/**
 * Ends a pod's process under load, and checks that the kubelet restarts it once, for this reason.
 * @param {Installation} installation
 * @param {number} ordinal
 * @param {string} reason
 * @param {(pod: Pod) => unknown} end
 */
async function checkRestart(installation, ordinal, reason, end) {
  const { pods } = installation;
  const pod = pods.all()[ordinal];
  await installation.underLoad(`the process of ${pod.name} ended`, async () => {
    await end(pod);
    const failure = await pods.nextFailure();
    check(failure.pod === pod.name && failure.reason === reason, `${reason}: ${JSON.stringify(failure)}`);
  });
  check(pods.all()[ordinal].restarts === pod.restarts + 1, `${pod.name} was restarted once`);
}

/** @type {Trial} */
export const crash = {
  name: "crash",
  summary: "a node gets SIGKILL without warning",
  needsMachine: true,
  run: (installation) => checkRestart(installation, 0, "Error", (pod) => process.kill(processOf(pod), "SIGKILL")),
};

/** @type {Trial} */
export const memory = {
  name: "memory",
  summary: "the kernel kills a node at the pod's memory limit",
  needsMachine: true,
  run: (installation) => checkRestart(installation, 2, "OOMKilled", exhaustMemory),
};

/** @type {Trial} */
export const eviction = {
  name: "eviction",
  summary: "one pod is evicted, and the disruption budget protects the others meanwhile",
  async run(installation) {
    const { cluster, namespace, pods } = installation;
    const evict = ({ name }) => {
      const path = `/api/v1/namespaces/${namespace}/pods/${name}/eviction`;
      const request = { apiVersion: "policy/v1", kind: "Eviction", metadata: { name } };
      return cluster.kubectl(["create", "--raw", path, "--filename=-"], request);
    };
    await installation.underLoad("an eviction", async () => {
      const [first, second] = pods.all();
      await evict(first);
      const reply = await evict(second).catch((error) => error.message);
      check(reply.includes("disruption budget"), "Kubernetes refuses a second eviction");
      await replaced(installation, first);
    });
  },
};

/** @type {Trial} */
export const lostVolume = {
  name: "lost-volume",
  summary: "a pod returns with an empty volume",
  async run(installation) {
    const pod = installation.pods.all()[2];
    const volume = async () => (await installation.get("pvc", `data-${pod.name}`)).spec.volumeName;
    const old = await volume();
    await installation.underLoad("a lost volume", async () => {
      await installation.kubectl("delete", "pvc", `data-${pod.name}`, "--wait=false");
      await installation.kubectl("delete", "pod", pod.name);
      await replaced(installation, pod);
    });
    check((await volume()) !== old, `${pod.name} has another volume`);
  },
};

/** @type {Trial} */
export const partition = {
  name: "partition",
  summary: "one pod cannot reach the others for ten seconds, and both sides publish",
  needsMachine: true,
  async run(installation) {
    const [one, other, isolated] = installation.pods.all();
    const observe = async () => {
      await pause(PARTITION_MS);
      const majority = liveNodes(JSON.parse(await installation.admin(one.name, "/api/cluster")));
      check(!majority.includes(isolated.name), `the majority continues as ${majority}`);
    };
    await installation.underLoad("a partition", () => partitioned(isolated, [one, other], observe), isolated.name);
  },
};

/**
 * The live nodes that each of these pods reports, for those that pass their readiness probe right now.
 * @param {Installation} installation
 * @param {Pod[]} pods
 */
async function readyClusters(installation, pods) {
  const members = async ({ name }) => {
    await installation.admin(name, "/readyz");
    return liveNodes(JSON.parse(await installation.admin(name, "/api/cluster")));
  };
  return (await Promise.allSettled(pods.map(members))).flatMap(({ value }) => (value ? [value] : []));
}

/** @type {Trial} */
export const dnsCache = {
  name: "dns-cache",
  summary: "all pods restart while DNS returns their old addresses, and never form two ready clusters",
  needsMachine: true,
  async run(installation) {
    const { cluster, name, namespace, pods } = installation;
    const old = pods.all();
    const resolver = new Resolver();
    resolver.setServers([cluster.address]);
    const seeds = () =>
      resolver.resolve(`${name}-headless.${namespace}.svc.cluster.local`, old[0].ip.includes(":") ? "AAAA" : "A");
    let [stale, split] = [false, undefined];
    await withDnsCache(async () => {
      await seeds();
      await installation.clients.request("publish");
      await installation.kubectl("delete", "pod", "--wait=false", ...old.map((pod) => pod.name));
      await waitFor("the new pods to be one cluster", async () => {
        const running = pods.all().filter(({ container, terminating }) => container && !terminating);
        if (running.every(({ uid }) => old.some((pod) => pod.uid === uid))) return false;
        const clusters = await readyClusters(installation, running);
        const separate = (one) => clusters.some((other) => !other.some((node) => one.includes(node)));
        if (clusters.some(separate)) split ??= clusters;
        stale ||= running.length > 1 && !(await seeds()).some((address) => running.some(({ ip }) => ip === address));
        return clusters.length === old.length && clusters.every((nodes) => nodes.length === old.length);
      });
    });
    check(stale, "DNS returned only old addresses while new pods were running");
    checkNone(split ?? [], "no two ready pods were in separate clusters");
    await installation.healthy();
  },
};

/** @type {Trial} */
export const redis = {
  name: "redis",
  summary: "the bridge's Redis restarts, and the pods stay ready",
  needsMachine: true,
  install: { redis: true },
  async run(installation) {
    const { cluster, pods } = installation;
    const options = ["--bind", cluster.address, "--port", `${REDIS_PORT}`, "--protected-mode", "no", "--save", ""];
    const bridges = (up) =>
      waitFor(`${up} connected bridges`, async () => sum(await installation.metric("starling_bridge_up")) === up);
    const sent = async () => sum(await installation.metric('starling_bridge_messages_total{direction="sent"}'));
    let server = cluster.start("redis-server", options, "ignore");
    await bridges(3);
    const changes = pods.readinessChanges;
    await installation.underLoad("Redis was down", async () => {
      server.kill("SIGKILL");
      await once(server, "exit");
      await bridges(0);
      await pause(REDIS_DOWNTIME_MS);
      const before = await sent();
      server = cluster.start("redis-server", options, "ignore");
      await bridges(3);
      await waitFor("publishes to reach Redis again", async () => (await sent()) > before);
    });
    server.kill("SIGKILL");
    check(pods.readinessChanges === changes, "all pods stayed ready");
  },
};
