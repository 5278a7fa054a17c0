// Nodes with a configuration file, so that the production limits apply. Without a file, a node on loopback has no rate limits.

import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { closeAll } from "./client.mjs";
import { startCluster } from "./cluster.mjs";

const OPEN_NAMESPACE = `
[[namespace]]
name = "/"
allow_join = "anonymous"
allow_publish = "anonymous"
allow_history = "anonymous"
allow_broadcast = "anonymous"
recovery = true
`;

/** Starts `size` nodes whose file holds `settings` and an open root namespace, runs `body` with them, and stops everything. */
export async function withNodes(size, settings, body) {
  const folder = mkdtempSync(join(tmpdir(), "starling-configured-"));
  const file = join(folder, "starling.toml");
  writeFileSync(file, `auth.anonymous = true\ndrain.window = "5s"\n${settings}\n${OPEN_NAMESPACE}`);
  let cluster;
  try {
    cluster = await startCluster(size, ["--config", file]);
    return await body(cluster.nodes);
  } finally {
    closeAll();
    await Promise.all(cluster?.nodes.map((node) => node.stop("SIGKILL")) ?? []);
    await cluster?.stop();
    rmSync(folder, { recursive: true, force: true });
  }
}
