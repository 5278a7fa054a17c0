// The service of server.mjs and its jobs, and the checks of its cluster.

import assert from "node:assert/strict";
import { fileURLToPath } from "node:url";
import { script, Service, WAIT_MS } from "../../support/service/service.mjs";
import { until } from "../../support/wait.mjs";

/** @typedef {import("../../support/service/instance.mjs").Instance} Instance */

const RELEASE = {
  command: script("node", "server"),
  cwd: fileURLToPath(new URL(".", import.meta.url)),
  env: { STARLING_SERVER__HEALTH_PATH: "/healthz", STARLING_SERVER__SHARDS: "1" },
  readyPath: "/healthz",
};

/**
 * Creates a service with empty machines that all have the same host name, and lists them under the cluster's name.
 * @param {import("node:test").TestContext} test @param {number} count
 */
export async function createChat(test, count) {
  const service = new Service(RELEASE, { test });
  const machines = await Promise.all(Array.from({ length: count }, () => service.machine("web-1")));
  await service.list(...machines);
  return { service, machines };
}

/** A job that broadcasts the name of its language. @param {string} language @param {NodeJS.ProcessEnv} [env] */
export const job = (language, env) => ({ command: [...script(language, "job"), language], env });

/** Waits for a healthy cluster of this size, and returns its members. @param {Instance} instance @param {number} size */
export async function members(instance, size) {
  return (await instance.status(({ healthy, cluster }) => healthy && cluster.members.length === size)).cluster.members;
}

/** Waits until the log and the status both report a cause. @param {Instance} instance @param {RegExp} cause */
export async function degraded(instance, cause) {
  await instance.program.printed(cause);
  await instance.status(({ healthy, complaints }) => !healthy && cause.test(complaints.join()));
}

/** Connects a client, whose `texts` are the broadcasts that it has received. @param {Instance} instance */
export function connect(instance) {
  return instance.connect({}, (socket) => Object.assign(socket, { texts: [] }).on("text", (text) => socket.texts.push(text)));
}

/** Checks that a client of each instance receives the broadcasts of all. @param {...Instance} instances */
export async function sharesRooms(...instances) {
  const clients = await Promise.all(instances.map(connect));
  for (const client of clients) client.emit("text", client.id);
  await received(clients, clients.map(({ id }) => id));
  return clients;
}

/** Checks that each client has received exactly these texts since the last call. @param {{ texts: string[] }[]} clients @param {string[]} expected */
export async function received(clients, expected) {
  for (const { texts } of clients) {
    await until(() => texts.length >= expected.length, WAIT_MS, () => `${expected}, after ${texts}`);
    assert.deepEqual(texts.splice(0).sort(), expected.toSorted());
  }
}
