// The trial's calls to the admin ports, which all setups have.

import { waitFor } from "../../support/report.mjs";
import { WAIT_MS } from "../../support/service/service.mjs";

/** @typedef {import("../../support/service/instance.mjs").Instance} Instance @typedef {import("../../support/service/service.mjs").Service} Service */

export const ADMIN_PORT = 3001;

/** @param {{ address: string }} machine */
export const adminUrl = ({ address }) => `http://${address}:${ADMIN_PORT}`;

/** Returns the body of the response. @param {Service} service @param {Instance} instance @param {string} path @param {object} [body] */
export async function call(service, { machine }, path, body) {
  const headers = { authorization: `Bearer ${service.key("admin")}`, "content-type": "application/json" };
  const response = await fetch(adminUrl(machine) + path, { method: body ? "POST" : "GET", headers, body: JSON.stringify(body) });
  if (!response.ok) throw new Error(`${path} replied ${response.status}: ${await response.text()}`);
  return response.text();
}

/** The instance that leads the Redis bridge. @param {Service} service @returns {Promise<Instance>} */
export function bridgeLeader(service) {
  const leads = async (instance) => /^starling_bridge_leads 1/m.test(await call(service, instance, "/metrics"));
  const leader = async () => service.instances[(await Promise.all(service.instances.map(leads))).indexOf(true)];
  return waitFor("a leader of the bridge", leader, WAIT_MS);
}

/** Waits until every node passes its checks, has a link to every worker, and could lose another. @param {Service} service */
export async function safeToLoseOne(service) {
  const size = service.instances.length;
  for (const instance of service.instances) {
    const get = async (path) => JSON.parse(await call(service, instance, path));
    const isHealthy = async () => {
      const failed = (await get("/readyz")).checks.find(({ ok }) => !ok);
      if (failed) throw new Error(failed.why ?? failed.name);
      const linked = (await get("/api/workers")).nodes.filter(({ workers }) => workers.length === size);
      if (linked.length < size) throw new Error("a node lacks a worker, or lists one that has ended");
      return (await get("/api/cluster")).safe_to_lose_one;
    };
    await waitFor(`${instance.machine.name} to be healthy`, isHealthy, WAIT_MS);
  }
}
