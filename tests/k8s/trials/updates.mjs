// Trials that replace the image of all pods.

import { check } from "../../support/report.mjs";
import { checkReconnectRate } from "./scaling.mjs";

/** @typedef {import("../main.mjs").Trial} Trial */

/**
 * Applies the changes under load, and checks that they replace every pod.
 * @param {import("../installation.mjs").Installation} installation
 * @param {import("../manifests.mjs").Variant} changes
 */
async function rollOut(installation, changes) {
  const { pods, settings } = installation;
  const old = new Set(pods.all().map(({ uid }) => uid));
  const round = await installation.underLoad("a rolling update", async () => {
    await installation.update(changes);
    await installation.rolledOut();
  });
  check(!pods.all().some(({ uid }) => old.has(uid)), "every pod was replaced");
  // The total number of clients is an upper bound for those of one pod.
  checkReconnectRate(round, settings.trials.clients);
}

/** @type {Trial} */
export const roll = {
  name: "roll",
  summary: "a rolling update to another image and setting",
  run: (installation) => rollOut(installation, { image: "next", env: { SOCKETIO__PING_TIMEOUT: "7s" } }),
};

/** @type {Trial} */
export const upgrade = {
  name: "upgrade",
  summary: "a rolling update from the image and the manifests of the latest release, and back",
  install: { released: true },
  async run(installation) {
    await rollOut(installation, { released: false });
    await rollOut(installation, { released: true });
  },
};
