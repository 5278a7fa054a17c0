// What happens to one machine. Each function returns when the machine is back, or has been replaced.

import { check, seconds } from "../../support/report.mjs";
import { pause } from "../../support/wait.mjs";
import { applicationOf } from "./setups.mjs";

/** @typedef {import("./scene.mjs").Scene} Scene */

const DELAY_MS = 150;
/** Long enough for the others to declare a silent machine down. */
const FAULT_MS = 10_000;
/** Longer than a worker keeps its events for a node without a link. */
const AWAY_MS = 45_000;
/** The mesh can take this much longer than TCP to find a machine that has returned. */
const MESH_LAG_MS = 5_000;
/** Longer than the nodes take to notice that a worker is silent. */
const STUCK_MS = 6_000;
const READY_MAX_MS = 5_000;
const NEWCOMERS = 6;

/** Adds a machine, whose users are bystanders too. @param {Scene} scene */
async function grow(scene) {
  const instance = await scene.setup.add();
  const readyMs = Date.now() - applicationOf(instance).startedAt;
  check(readyMs <= READY_MAX_MS, `a new machine admits clients ${seconds(readyMs)} after its application's start`);
  await scene.connect([instance], NEWCOMERS);
}

/** @type {Record<string, (scene: Scene) => Promise<void>>} */
export const FAULTS = {
  async slow({ faulty }) {
    const restore = await faulty.machine.delay(DELAY_MS);
    await pause(2 * FAULT_MS);
    await restore();
  },
  async freeze({ faulty }) {
    await faulty.pause();
    await pause(FAULT_MS);
    await faulty.resume();
  },
  async away({ faulty }) {
    await faulty.machine.unplug();
    await pause(AWAY_MS);
    await faulty.machine.block("udp");
    await faulty.machine.plug();
    await pause(MESH_LAG_MS);
    await faulty.machine.unblock();
    await pause(FAULT_MS);
  },
  async stuck(scene) {
    const { pid } = applicationOf(scene.faulty);
    process.kill(pid, "SIGSTOP");
    await pause(STUCK_MS);
    await grow(scene);
    process.kill(pid, "SIGCONT");
  },
  async die(scene) {
    await scene.setup.service.powerOff(scene.faulty);
    await pause(FAULT_MS);
    await grow(scene);
  },
};
