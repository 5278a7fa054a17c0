// Watches the nodes' or the workers' pods: keeps their state, saves their logs, and records every container that failed.

import { closeSync, openSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { check, waitFor } from "../support/report.mjs";

const REWATCH_MS = 500;

/**
 * @typedef {object} Pod
 * @property {string} name
 * @property {string} uid
 * @property {string} [ip]
 * @property {string} [container] The id of the running container.
 * @property {number} restarts
 * @property {boolean} ready It is ready and not terminating.
 * @property {boolean} terminating
 *
 * @typedef {{ pod: string, exitCode: number, reason: string }} Failure
 */

export class Pods {
  /** @type {Map<string, Pod>} */
  #pods = new Map();
  /** @type {Failure[]} */
  #failures = [];
  /** The containers whose start, and whose failure, was handled. */
  #started = new Set();
  #failed = new Set();
  #installation;
  #selector;
  /** @type {import("node:child_process").ChildProcess} */
  #watch;
  #stopped = false;
  /** The newest resource version seen; 0 starts a watch with the current state. */
  #version = 0;
  /** How often a pod became ready or stopped being ready. */
  readinessChanges = 0;

  /**
   * @param {import("./installation.mjs").Installation} installation
   * @param {string} selector Of the pods' labels.
   */
  constructor(installation, selector) {
    this.#installation = installation;
    this.#selector = encodeURIComponent(selector);
    this.#startWatch();
  }

  /** The pods that exist, by ordinal. */
  all() {
    return [...this.#pods.values()].sort((one, other) => one.name.localeCompare(other.name));
  }

  /** Returns and forgets the containers that were restarted or exited with an error. */
  takeFailures() {
    return this.#failures.splice(0);
  }

  /** Waits for a failure that a trial has caused. */
  nextFailure() {
    return waitFor("a container to fail", () => this.#failures.shift());
  }

  stop() {
    this.#stopped = true;
    this.#watch.kill();
  }

  /** The API server may end a watch at any time. The next one continues where it ended. */
  #startWatch() {
    if (this.#stopped) return;
    const { cluster, namespace } = this.#installation;
    const query = `watch=true&resourceVersion=${this.#version}&labelSelector=${this.#selector}`;
    const path = `/api/v1/namespaces/${namespace}/pods?${query}`;
    this.#watch = cluster.follow(["get", "--raw", path], ["ignore", "pipe", "inherit"]);
    this.#watch.on("close", () => setTimeout(() => this.#startWatch(), REWATCH_MS));
    createInterface(this.#watch.stdout).on("line", (line) => {
      if (this.#stopped) return;
      const { type, object } = JSON.parse(line);
      if (type === "ERROR") check(false, `the watch of the pods failed: ${object.message}`);
      else this.#update(type, object);
    });
  }

  /**
   * @param {string} type
   * @param {{ metadata: any, status: any }} pod
   */
  #update(type, { metadata, status }) {
    const { name, uid } = metadata;
    this.#version = Math.max(this.#version, Number(metadata.resourceVersion));
    const { state, lastState, containerID, restartCount: restarts = 0 } = status.containerStatuses?.[0] ?? {};
    const terminating = Boolean(metadata.deletionTimestamp);
    const ready = !terminating && Boolean(status.conditions?.some((is) => is.type === "Ready" && is.status === "True"));
    const container = state?.running && containerID.split("//")[1];
    if (ready !== (this.#pods.get(name)?.ready ?? false)) this.readinessChanges += 1;
    if (type === "DELETED") this.#pods.delete(name);
    else this.#pods.set(name, { name, uid, ip: status.podIP, container, restarts, ready, terminating });

    if (container && !this.#started.has(container)) {
      this.#started.add(container);
      this.#saveLog(name);
    }
    for (const ended of [lastState?.terminated, state?.terminated?.exitCode ? state.terminated : undefined]) {
      if (!ended || this.#failed.has(ended.containerID)) continue;
      this.#failed.add(ended.containerID);
      this.#failures.push({ pod: name, exitCode: ended.exitCode, reason: ended.reason });
    }
  }

  /** @param {string} pod */
  #saveLog(pod) {
    const { cluster, folder, namespace } = this.#installation;
    const file = openSync(join(folder, `${pod}.log`), "a");
    cluster.follow(["logs", "--follow", `--namespace=${namespace}`, pod], ["ignore", file, file]);
    closeSync(file);
  }
}
