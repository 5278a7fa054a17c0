// `cargo xtask trial sync-cost`: prints the rate and the latency of acknowledged publishes, with and without a sync.

import { loadavg } from "node:os";
import { closeAll, connect, publish, range } from "../tests/support/client.mjs";
import { startCluster } from "../tests/support/cluster.mjs";

const RUN_MS = 4_000;
const PAYLOAD = "x".repeat(200);

/** Each publisher sends its next message when the last one is acknowledged. Returns the cells of a row. */
async function measure(nodes, namespace, publishers) {
  const open = (n) => connect(nodes[n % nodes.length].url, { transports: ["websocket"] }, namespace);
  const clients = await Promise.all(range(0, publishers).map(open));
  let sent = 0;
  const send = (client) => publish(client, `room-${sent++ % 100}`, "n", [PAYLOAD]);
  while (sent < 200) await Promise.all(clients.map(send));
  const count = (node) => node.metric("starling_history_append_duration_seconds_count");
  const syncs = async () => (await Promise.all(nodes.map(count))).reduce((sum, own) => sum + own) / nodes.length;
  const [times, before, start] = [[], await syncs(), performance.now()];
  const run = async (client) => {
    for (let at = performance.now(); at < start + RUN_MS; at = performance.now()) {
      await send(client);
      times.push(performance.now() - at);
    }
  };
  await Promise.all(clients.map(run));
  const seconds = (performance.now() - start) / 1000;
  const rate = (total) => Math.round(total / seconds).toLocaleString("en");
  const quantile = (share) => `${times[Math.floor(times.length * share)].toFixed(2)} ms`;
  times.sort((a, b) => a - b);
  closeAll();
  return [rate(times.length), quantile(0.5), quantile(0.99), rate((await syncs()) - before)];
}

console.log("| Nodes | Publishers | Sync | Acks/s | p50 | p99 | Syncs/s per node |\n|---|---|---|---|---|---|---|");
for (const size of [1, 3]) {
  const { nodes, stop } = await startCluster(size, [], { STARLING_STORE__SYNC_NAMESPACES: "/yes" });
  for (const publishers of [1, 200]) {
    for (const sync of ["no", "yes"]) {
      console.log(`| ${[size, publishers, sync, ...(await measure(nodes, `/${sync}`, publishers))].join(" | ")} |`);
    }
  }
  await stop();
}
console.log(`\nLoad average: ${loadavg()[0].toFixed(1)}`);
