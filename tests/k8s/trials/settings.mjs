// Trials that change the ConfigMap or a Secret of running pods.

import { X509Certificate } from "node:crypto";
import { lookup } from "node:dns";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { Agent } from "node:http";
import { connect } from "node:tls";
import { io } from "socket.io-client";
import { pause } from "../../support/wait.mjs";
import { newKey } from "../manifests.mjs";
import { check, checkNone, waitFor } from "../../support/report.mjs";

/** @typedef {import("../main.mjs").Trial} Trial */
/** @typedef {import("../installation.mjs").Installation} Installation */

const POLLING_CLIENTS = 30;
/** Two heartbeats, in which a polling client sends several requests. */
const POLLING_MS = 5_000;

/**
 * Makes the kubelet update the pods' volumes now, which it otherwise does about once a minute.
 * @param {Installation} installation
 */
function refreshVolumes(installation) {
  const names = installation.pods.all().map(({ name }) => name);
  return installation.kubectl("annotate", "--overwrite", "pod", ...names, `trial-refresh=${Date.now()}`);
}

/**
 * Patches a mounted ConfigMap or Secret, and waits until a counter has risen on every pod.
 * @param {Installation} installation
 * @param {string} object
 * @param {object} patch
 * @param {string} counter
 */
async function changeMounted(installation, object, patch, counter) {
  const before = await installation.metric(counter);
  await installation.kubectl("patch", object, "--type=merge", "--patch", JSON.stringify(patch));
  await refreshVolumes(installation);
  const risen = async () => (await installation.metric(counter)).every((count, pod) => count > before[pod]);
  await waitFor(`${counter} to rise on every pod`, risen);
  console.log(`${counter} rose on every pod`);
}

/**
 * Makes a change under load that must not disconnect any client.
 * @param {Installation} installation
 * @param {string} what
 * @param {() => Promise<unknown>} change
 */
async function undisturbed(installation, what, change) {
  const { disconnected } = await installation.underLoad(what, change);
  check(disconnected === 0, `${disconnected} clients lost their connection`);
}

/** @type {Trial} */
export const reload = {
  name: "reload",
  summary: "running nodes apply a valid change of the ConfigMap, and refuse an invalid one",
  async run(installation) {
    const { volumes } = (await installation.get("statefulset", installation.name)).spec.template.spec;
    const object = `configmap/${volumes.find(({ name }) => name === "config").configMap.name}`;
    const original = (await installation.get(object)).data["starling.toml"];
    const edit = (value, result) => {
      const data = { "starling.toml": original.replace("messages_per_second = 0", `messages_per_second = ${value}`) };
      return changeMounted(installation, object, { data }, `starling_config_reloads_total{result="${result}"}`);
    };
    await undisturbed(installation, "three changes of the configuration", async () => {
      await edit("10000", "replaced");
      await edit('"many"', "refused");
      await edit("0", "replaced");
    });
  },
};

/** @param {string} address */
const portOf = (address) => Number(address.split(":").at(-1));

/**
 * Connects official clients that only poll. Each request has its own connection to the Service, and so can reach
 * another pod, which must recognize the session's id.
 * @param {Installation} installation
 */
function pollingClients({ addresses, cluster }) {
  // A host name, because the polling transport of Node.js cannot parse an IPv6 address.
  const url = `http://starling:${portOf(addresses.service.client)}`;
  const agent = new Agent({ lookup: (_name, options, done) => lookup(cluster.address, options, done) });
  return Array.from({ length: POLLING_CLIENTS }, () => io(url, { transports: ["polling"], forceNew: true, agent }));
}

/**
 * The status and body of the request that ended a polling connection, if one failed.
 * @param {any} details
 */
function httpReply(details) {
  return details?.context?.status === undefined ? "" : `${details.context.status} ${details.context.responseText}`;
}

/** @type {Trial} */
export const keyRotation = {
  name: "key-rotation",
  summary: "the cluster key is rotated and a pod restarts, without transport errors for polling clients",
  async run(installation) {
    const secret = "secret/starling-cluster-key";
    const counter = 'starling_cluster_key_reloads_total{result="replaced"}';
    const previous = (await installation.get(secret)).data["cluster.key"];
    const sockets = pollingClients(installation);
    const connected = () => waitFor("the polling clients to connect", () => sockets.every((one) => one.connected));
    /** @type {string[]} */
    const reasons = [];
    try {
      await connected();
      for (const socket of sockets) {
        socket.on("disconnect", (reason, details) => reasons.push(`${reason} ${httpReply(details)}`.trim()));
      }
      await installation.underLoad("a key rotation and a restart", async () => {
        const data = { "cluster.key": btoa(newKey()), "cluster.key.previous": previous };
        await changeMounted(installation, secret, { data }, counter);
        await changeMounted(installation, secret, { data: { "cluster.key.previous": null } }, counter);
        checkNone(reasons.splice(0), "the rotation disconnected no polling client");
        await installation.kubectl("delete", "pod", `${installation.name}-1`);
        await installation.healthy();
        await pause(POLLING_MS);
      });
      await connected();
      const notDrained = reasons.filter((reason) => reason !== "transport close");
      checkNone(notDrained, "afterwards, only the drain disconnected polling clients");
    } finally {
      for (const socket of sockets) socket.disconnect();
    }
  },
};

/**
 * Whether each pod presents the certificate in this file.
 * @param {Installation} installation
 * @param {string} file
 */
async function allPresent({ addresses, cluster, pods }, file) {
  const wanted = new X509Certificate(readFileSync(file)).fingerprint256;
  for (const { name } of pods.all()) {
    // The comparison below takes the place of the verification.
    const socket = connect({ host: cluster.address, port: portOf(addresses[name].client), rejectUnauthorized: false });
    await once(socket, "secureConnect");
    const presented = socket.getPeerCertificate().fingerprint256;
    socket.destroy();
    if (presented !== wanted) return false;
  }
  return true;
}

/**
 * The round's clients trust only the first certificate, so one that lost its connection could not return. Its history
 * is read by clients that trust only the second.
 * @type {Trial}
 */
export const certificate = {
  name: "certificate",
  summary: "running nodes serve a renewed certificate",
  install: { tls: true },
  async run(installation) {
    await undisturbed(installation, "another certificate", async () => {
      check(await allPresent(installation, installation.certificate), "every pod presents the first certificate");
      await installation.issueCertificate("second");
      await refreshVolumes(installation);
      await waitFor("every pod to present the second", () => allPresent(installation, installation.certificate));
    });
  },
};
