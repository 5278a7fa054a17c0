// Clusters that last for one test.

import { closeAll } from "./client.mjs";
import { startCluster } from "./cluster.mjs";
import { saved } from "./scratch.mjs";

const OPEN_NAMESPACE = `
[[namespace]]
name = "/"
allow_join = "anonymous"
allow_publish = "anonymous"
allow_history = "anonymous"
allow_broadcast = "anonymous"
recovery = true
`;

/** Closes all clients, and removes a cluster without waiting for its drain. */
export async function discard(cluster) {
  closeAll();
  await Promise.all(cluster?.nodes.map((node) => node.stop("SIGKILL")) ?? []);
  await cluster?.stop();
}

/** Starts `size` nodes, and discards them after the test `t`. */
export async function clusterFor(t, size, environment = {}, flags = []) {
  const cluster = await startCluster(size, flags, environment);
  t.after(() => discard(cluster));
  return cluster;
}

/**
 * Starts `size` nodes whose file holds `settings` and an open root namespace, runs `body` with them, and stops everything.
 * With a file the production limits apply. Without one, a node on loopback has no rate limits.
 */
export async function withNodes(size, settings, body) {
  const file = saved(`auth.anonymous = true\ndrain.window = "5s"\n${settings}\n${OPEN_NAMESPACE}`);
  const cluster = await startCluster(size, ["--config", file]);
  try {
    return await body(cluster.nodes);
  } finally {
    await discard(cluster);
  }
}
