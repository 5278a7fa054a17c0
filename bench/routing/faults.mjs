// Measures how long causal order delays the users of two healthy instances when the third has a fault, and which events
// stay unordered.

import assert from "node:assert/strict";
import { Service, WAIT_MS } from "../../tests/support/service/service.mjs";
import { pause, until } from "../../tests/support/wait.mjs";
import { median } from "../statistics.mjs";
import { ALL, APPLICATIONS, SYSTEMS } from "./side.mjs";

const [GAP_MS, CALM_MS, FAULT_MS] = [40, 1000, 3000];
const [STALLS, STALL_MS] = [30, 300];

/** @typedef {import("../../tests/support/service/instance.mjs").Instance} Instance */
/** @typedef {{ faulty: Instance, healthy: Instance[], own: import("socket.io-client").Socket }} Scene */

/** Each one starts a fault, and may return the function that ends it. @type {Record<string, (scene: Scene) => Promise<unknown>>} */
const FAULTS = {
  "No fault": async () => {},
  Dead: ({ faulty }) => faulty.machine.remove(),
  Paused: ({ faulty }) => faulty.pause().then(() => () => faulty.resume()),
  "Cut off from one peer": async ({ faulty, healthy: [{ machine }] }) => {
    const chain = `chain input { type filter hook input priority 0; ip saddr ${faulty.machine.address} drop; }`;
    assert.equal((await machine.run(["nft", `table ip cut { ${chain}; }`])).code, 0);
    return () => machine.run(["nft", "delete table ip cut"]);
  },
  "150 ms away": ({ faulty }) => faulty.machine.delay(150),
  "Sends 10 MB": ({ own }) => own.emitWithAck("padded", "nobody", "large", 0, 10_000_000),
};

/** Runs `work` on three new instances, each with a member of one room.
 * @template T @param {object} release @param {(instances: Instance[], members: import("socket.io-client").Socket[]) => Promise<T>} work */
async function onCluster(release, work) {
  const service = new Service({ ...release, command: APPLICATIONS.node });
  try {
    if (release.mode === "stock") await service.startRedis();
    const instances = await service.addMany(3);
    await service.healthy();
    if (release.mode === "mesh") await instances[0].status(({ workers }) => workers.workers.every(({ transports }) => !transports.tcp));
    return await work(instances, await Promise.all(instances.map((instance) => instance.connect({ auth: { rooms: [ALL] } }))));
  } finally {
    await service.close();
  }
}

/** The longest delay of an event between the healthy instances, while all three send. Fails if one is lost.
 * @param {object} release @param {(scene: Scene) => Promise<unknown>} fault */
function longestDelay(release, fault) {
  return onCluster(release, async ([faulty, ...healthy], [own, ...bystanders]) => {
    let [sent, received, longest] = [0, 0, 0];
    for (const member of bystanders) {
      member.on("event", (kind, sentAt) => {
        if (kind === "healthy") [received, longest] = [received + 1, Math.max(longest, performance.now() - sentAt)];
      });
    }
    const timer = setInterval(() => {
      own.emit("request", ALL, "faulty", 0, () => {});
      for (const member of bystanders) member.emit("request", ALL, "healthy", performance.now(), () => {});
      sent += bystanders.length;
    }, GAP_MS);
    await pause(CALM_MS);
    longest = 0;
    const end = await fault({ faulty, healthy, own });
    await pause(FAULT_MS);
    if (typeof end === "function") await end();
    await pause(CALM_MS);
    clearInterval(timer);
    await until(() => received === sent * bystanders.length, WAIT_MS, () => `the events of the healthy instances, but got ${received}`);
    return longest;
  });
}

/** How often a stalled instance's own broadcast overtakes one that another instance has sent earlier in the stall.
 * @param {object} release */
function overtakes(release) {
  return onCluster(release, async ([stalled], [own, other]) => {
    const kinds = [];
    own.on("event", (kind) => kinds.push(kind));
    for (let stall = 1; stall <= STALLS; stall++) {
      await stalled.pause();
      await other.emitWithAck("request", ALL, "earlier", stall);
      await pause(STALL_MS / 2);
      own.emit("request", ALL, "own", stall, () => {});
      await pause(STALL_MS / 2);
      await stalled.resume();
      await until(() => kinds.length === 2 * stall, WAIT_MS, () => "both events");
      await pause(STALL_MS / 2);
    }
    return kinds.filter((kind, at) => kind === "own" && at % 2 === 0).length;
  });
}

/**
 * Prints how each fault of one instance delays the other two, and how often a stalled instance reorders events.
 * @param {{ rounds: number, other?: string }} options `other` is the path of a second installed build to measure.
 */
export async function measureFaults({ rounds, other }) {
  const sides = { QUIC: SYSTEMS.QUIC, ...(other && { "QUIC, other build": { ...SYSTEMS.QUIC, starling: other } }) };
  const [names, releases] = [Object.keys(sides), Object.values(sides)];
  console.log(`\n| The third instance | ${names.map((name) => `${name}: longest delay, ms`).join(" | ")} |\n|---|${"---|".repeat(names.length)}`);
  for (const [name, fault] of Object.entries(FAULTS)) {
    const delays = releases.map(() => []);
    for (let round = 0; round < rounds; round++) {
      for (const [at, release] of releases.entries()) delays[at].push(await longestDelay(release, fault));
    }
    console.log(`| ${name} | ${delays.map((each) => `${median(each).toFixed(0)} (up to ${Math.max(...each).toFixed(0)})`).join(" | ")} |`);
  }
  console.log(`\n| Links | Stalls in which the instance's own broadcast came first, of ${STALLS} |\n|---|---|`);
  for (const [name, release] of Object.entries({ ...sides, "stock with Redis": SYSTEMS["stock with Redis"] })) {
    console.log(`| ${name} | ${await overtakes(release)} |`);
  }
}
