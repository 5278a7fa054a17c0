// Trials of starting pods: how they form a cluster, how they refuse a bad configuration, and what they may do.

import { readFileSync, writeFileSync } from "node:fs";
import { processOf } from "../machine.mjs";
import { Chart } from "../manifests.mjs";
import { check, checkNone, seconds, waitFor } from "../../support/report.mjs";

/** @typedef {import("../main.mjs").Trial} Trial */
/** @typedef {import("../installation.mjs").Installation} Installation */

/** How long running containers with empty volumes may take to be a healthy cluster of ready pods. */
const COLD_MAX_MS = 10_000;
const BAD_CONFIG_EXIT_CODE = 78;

/** @param {Installation} installation */
async function checkColdStart(installation) {
  const { pods, replicas, settings } = installation;
  await waitFor("all containers to run", () => pods.all().filter((pod) => pod.container).length === replicas);
  // A high --pause-max indicates a slow build or machine.
  const [took, limit] = [await installation.healthy(), Math.max(COLD_MAX_MS, settings.trials.pauseMax)];
  check(took <= limit, `${replicas} pods formed one cluster in ${seconds(took)}, at most ${seconds(limit)}`);
}

/** @type {Trial} */
export const cold = {
  name: "cold",
  summary: "three and then five pods start with empty volumes",
  install: { empty: true },
  async run(installation) {
    await checkColdStart(installation);
    await installation.scale(0);
    await installation.kubectl("delete", "pvc", "--all");
    await installation.setReplicas(5);
    await checkColdStart(installation);
    await installation.underLoad("no fault", async () => {});
  },
};

/** @type {Trial} */
export const prefix = {
  name: "prefix",
  summary: "pods whose objects have other names form one cluster",
  install: { empty: true, prefix: "chat" },
  run: checkColdStart,
};

/**
 * Checks that the first pod keeps exiting, and that `kubectl describe pod` names the configuration key at fault.
 * @param {Installation} installation
 * @param {string} key
 */
async function checkRefusal(installation, key) {
  const { pods } = installation;
  await waitFor("the first pod to restart", () => pods.all().find(({ name }) => name.endsWith("-0")).restarts > 0);
  const description = await installation.kubectl("describe", "pod", `${installation.name}-0`);
  const message = /^ +Message: +([^]*?)^ +Exit Code:/m.exec(description)?.[1].trim();
  check(Boolean(message?.includes(key)), `\`describe pod\` names ${key}: ${message}`);
  check(pods.readinessChanges === 0, "no pod became ready");
  pods.stop();
  const codes = new Set(pods.takeFailures().map(({ exitCode }) => exitCode));
  check(codes.size === 1 && codes.has(BAD_CONFIG_EXIT_CODE), `the nodes exit with ${[...codes]}`);
}

/** @type {Trial} */
export const grace = {
  name: "grace",
  summary: "a node refuses to start if its drain does not fit into the grace period",
  install: { empty: true, env: { DRAIN__GRACE: "25s" } },
  run: (installation) => checkRefusal(installation, "drain.grace"),
};

/** @type {Trial} */
export const badConfig = {
  name: "bad-config",
  summary: "a node refuses an invalid ConfigMap, and Kubernetes shows the reason",
  install: { empty: true, limits: { messages_per_second: "many" } },
  run: (installation) => checkRefusal(installation, "messages_per_second"),
};

/**
 * Checks the privileges of the node's process as the kernel reports them.
 * @param {number} id
 */
function checkPrivileges(id) {
  const status = readFileSync(`/proc/${id}/status`, "utf8");
  const wanted = { Uid: 10001, Gid: 10001, CapEff: 0, CapPrm: 0, CapBnd: 0, NoNewPrivs: 1, Seccomp: 2 };
  const values = (field) => new RegExp(`^${field}:\\s+(.*)`, "m").exec(status)[1].split("\t").map(Number);
  const wrong = Object.keys(wanted).filter((field) => values(field).some((value) => value !== wanted[field]));
  checkNone(wrong, `the kernel reports no other values than ${JSON.stringify(wanted)}`);
  let result = "written";
  try {
    writeFileSync(`/proc/${id}/root/written`, "");
  } catch (error) {
    result = error.code;
  }
  check(result === "EROFS", `root cannot write to the pod's root file system: ${result}`);
}

/**
 * @param {string} what
 * @param {Promise<string>} command
 */
async function checkSucceeds(what, command) {
  const error = await command.then(() => undefined).catch((error) => error);
  check(!error, `${what} succeeds${error ? `: ${error.message}` : ""}`);
}

/** @type {Trial} */
export const pod = {
  name: "pod",
  summary: "a pod has no privileges, knows its memory limit, and passes `starling doctor` and `helm test`",
  async run(installation) {
    const { name, pods, settings, source } = installation;
    const unrestricted = installation.kubectl("run", "unrestricted", "--image=none", "--dry-run=server");
    const reply = await unrestricted.catch((error) => error.message);
    check(reply.includes('violates PodSecurity "restricted'), "the namespace refuses a pod that is not `restricted`");
    if (settings.cluster.own) checkPrivileges(processOf(pods.all()[0]));
    const { memory } = (await installation.get("pod", `${name}-0`)).spec.containers[0].resources.limits;
    const [known] = await installation.metric("starling_memory_limit_bytes");
    const bytes = parseInt(memory) * 2 ** { Mi: 20, Gi: 30 }[memory.slice(-2)];
    check(known === bytes, `the node reports the container's memory limit of ${memory}: ${known} bytes`);
    await checkSucceeds("`starling doctor`", installation.kubectl("exec", `${name}-0`, "--", "/starling", "doctor"));
    if (source instanceof Chart) await checkSucceeds("`helm test`", source.helm("test", name));
  },
};
