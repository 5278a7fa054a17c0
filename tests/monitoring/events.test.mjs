// The metrics by event name for built-in rooms.

import assert from "node:assert/strict";
import { test } from "node:test";
import { closeAll, connect, join, publish } from "../support/client.mjs";
import { startCluster } from "../support/cluster.mjs";
import { until } from "../support/wait.mjs";

test("built-in events are counted, and a published name once two connections have used it", async (context) => {
  const cluster = await startCluster(1);
  context.after(() => {
    closeAll();
    return cluster.stop();
  });
  const [node] = cluster.nodes;
  const clients = [await connect(node.url), await connect(node.url)];
  for (const client of clients) await join(client, "lobby");
  await publish(clients[0], "lobby", "invented", []);
  for (const client of clients) await publish(client, "lobby", "chat", []);

  assert.equal(await node.metric("starling_events_total", { event: "room:join", direction: "received" }), 2);
  assert.equal(await node.metric("starling_event_ack_seconds_count", { event: "room:publish" }), 3);
  await until(async () => (await node.metric("starling_events_total", { direction: "sent" })) === 3, 20_000, () => "three sent events");
  assert.ok((await node.metric("starling_events_total", { event: "chat" })) > 0);
  assert.equal(await node.metric("starling_events_total", { event: "invented" }), 0);
  assert.equal((await node.ask("/api/activity?seconds=0")).status, 400);
});
