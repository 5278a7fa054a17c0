// Trials that change the number of pods.

import { withMetricsApi } from "../machine.mjs";
import { DRAIN_WINDOW_S } from "../manifests.mjs";
import { check, sum, waitFor } from "../../support/report.mjs";

/** @typedef {import("../main.mjs").Trial} Trial */
/** @typedef {import("../installation.mjs").Installation} Installation */

const SLOTS = 4096;
/** How far a pod's slots, and its connections after a rebalance, may be from the mean, as a fraction of it. */
const SLOTS_DEVIATION = 0.25;
const CONNECTIONS_DEVIATION = 0.15;

/**
 * @param {number[]} values
 * @param {number} deviation
 */
export function isEven(values, deviation) {
  const mean = sum(values) / values.length;
  return values.every((value) => Math.abs(value - mean) <= mean * deviation);
}

/**
 * Checks that drained clients reconnected at the drain's pace. The documented limit is 1.5 times the mean rate; three
 * standard deviations allow for their random delays.
 * @param {{ peak: number, outage: number }} round
 * @param {number} drained The number of clients on the pods that stopped together.
 */
export function checkReconnectRate({ peak, outage }, drained) {
  const mean = Math.max(10, drained / DRAIN_WINDOW_S);
  const limit = Math.floor(1.5 * mean + 3 * Math.sqrt(mean));
  check(peak > 0 && peak <= limit, `at most ${peak} reconnects a second, limit ${limit}; p99 outage ${outage} ms`);
}

/**
 * @param {Installation} installation
 * @param {number} replicas
 */
async function scaleAndCheckSlots(installation, replicas) {
  await installation.scale(replicas);
  const owned = await installation.metric("starling_slots_owned");
  check(sum(owned) === SLOTS && isEven(owned, SLOTS_DEVIATION), `${replicas} pods share ${SLOTS} slots: ${owned}`);
}

/**
 * Runs one rebalance, waits until the moved clients are back, and returns the connections of each pod.
 * @param {Installation} installation
 */
async function rebalance(installation) {
  const before = sum(await installation.metric("starling_connections"));
  await installation.cli("rebalance", "--over=5", "--wait");
  return waitFor("the moved clients to reconnect", async () => {
    const connections = await installation.metric("starling_connections");
    return sum(connections) >= before && connections;
  });
}

/** @type {Trial} */
export const scale = {
  name: "scale",
  summary: "three pods become five, are rebalanced, and become three, five and three",
  async run(installation) {
    const claims = async () => (await installation.get("pvc")).items.map(({ metadata }) => metadata.uid).join();
    await installation.underLoad("3 pods, 5, and a rebalance", async () => {
      await scaleAndCheckSlots(installation, 5);
      const connections = await rebalance(installation);
      check(isEven(connections, CONNECTIONS_DEVIATION), `one rebalance evens out the connections: ${connections}`);
    });
    const before = await claims();
    let drained = 0;
    const round = await installation.underLoad("5 pods, 3, 5 on the old volumes, 3", async () => {
      drained = sum((await installation.metric("starling_connections")).slice(3));
      for (const replicas of [3, 5, 3]) await scaleAndCheckSlots(installation, replicas);
    });
    checkReconnectRate(round, drained);
    check((await claims()) === before, "the volumes of removed pods are kept");
  },
};

/** @type {Trial} */
export const zero = {
  name: "zero",
  summary: "all pods stop while a backend publishes, and start again",
  async run(installation) {
    await installation.clients.request("publish");
    await installation.scale(0);
    await installation.scale(3);
    // This also stops the backend, whose messages would advance the positions that a round compares between nodes.
    await installation.verify();
    await installation.underLoad("no fault", async () => {});
  },
};

/**
 * Adds the autoscaler, with a target that takes five pods for all clients and three for half of them.
 * @param {Installation} installation
 */
function enableAutoscaler(installation) {
  return installation.update({ connectionsPerPod: Math.round(installation.settings.trials.clients / 4.5) });
}

/** @type {Trial} */
export const addAutoscaler = {
  name: "add-hpa",
  summary: "adding the autoscaler to a running installation stops no pod",
  async run(installation) {
    const changes = installation.pods.readinessChanges;
    await enableAutoscaler(installation);
    const { replicas } = (await installation.get("statefulset", installation.name)).spec;
    await installation.healthy();
    check(replicas === 3, `the StatefulSet has ${replicas} replicas`);
    check(installation.pods.readinessChanges === changes, "all pods stayed ready");
  },
};

/** @type {Trial} */
export const autoscale = {
  name: "autoscale",
  summary: "the autoscaler adds pods for the clients, and removes them when half of the clients leave",
  needsMachine: true,
  async run(installation) {
    const follow = async () => {
      installation.replicas = 5;
      await installation.healthy();
      await rebalance(installation);
      await installation.clients.request("leave");
      const added = (await installation.metric("starling_connections")).slice(3);
      check(Math.min(...added) > 0, `the autoscaler added two pods, which have clients to drain: ${added}`);
      installation.replicas = 3;
      await installation.healthy();
    };
    await enableAutoscaler(installation);
    // The metrics appear only under load, so that the round begins with three pods.
    await installation.underLoad("autoscaling from 3 pods to 5 and back", () => withMetricsApi(installation, follow));
  },
};
