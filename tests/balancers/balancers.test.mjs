// nginx and HAProxy, as the documentation configures them, serve every kind of client without a loss or a disconnect.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { describe, test } from "node:test";
import { WebSocket } from "ws";
import { balancers, before, introduced, passThrough } from "../support/balancers.mjs";
import { closeAll, MODES } from "../support/client.mjs";
import { startCluster } from "../support/cluster.mjs";
import { talk } from "../support/traffic.mjs";

for (const [name, start] of Object.entries(balancers)) {
  describe(`behind ${name}`, () => {
    test("handshakes reach every node, even if each client makes exactly as many requests as there are nodes", async (t) => {
      const nodes = await Promise.all(["a", "b", "c"].map(async (node) => {
        const server = createServer((_, response) => response.end(node)).listen(0, "127.0.0.1");
        t.after(() => server.close().closeAllConnections());
        await once(server, "listening");
        const url = `http://127.0.0.1:${server.address().port}`;
        return { url, admin: url };
      }));
      const proxy = await start(nodes);
      t.after(() => proxy.close());
      const replies = [];
      while (replies.length < 60 * nodes.length) replies.push(await (await fetch(proxy.url)).text());
      assert.deepEqual(new Set(replies.filter((_, index) => index % nodes.length === 0)), new Set("abc"));
    });

    test("clients of every kind talk to each other", async () => {
      const cluster = await startCluster(3, [], before);
      const proxy = await start(cluster.nodes).catch(async (error) => {
        await cluster.stop();
        throw error;
      });
      try {
        const options = Object.values(MODES).flatMap((mode) => [mode, mode, mode]);
        await talk(proxy.url, options, { together: options.length, every: 100, ms: 3_000, least: 25 });
        const carried = cluster.nodes.map((node) => node.metric("starling_forwarded_requests_total", { result: "answered" }));
        assert.ok((await Promise.all(carried)).reduce((sum, n) => sum + n) > 50, "requests reached other nodes");
        const unknown = cluster.nodes.map((node) => node.metric("starling_handshake_errors_total", {}));
        assert.deepEqual(await Promise.all(unknown), [0, 0, 0]);
      } finally {
        closeAll();
        await proxy.close();
        await cluster.stop();
      }
    });
  });
}

test("HAProxy in TCP mode names its clients, and limits by address are theirs", async () => {
  const cluster = await startCluster(1, [], { ...introduced, STARLING_LIMITS__PER_IP: "1" });
  const proxy = await passThrough(cluster.nodes).catch(async (error) => {
    await cluster.stop();
    throw error;
  });
  const from = async (localAddress) => {
    const socket = new WebSocket(`${proxy.url}/socket.io/?EIO=4&transport=websocket`.replace("http", "ws"), { localAddress });
    const [answer] = await Promise.race([once(socket, "message"), once(socket, "unexpected-response").then(([, reply]) => [reply.statusCode])]);
    return answer === 429 ? 429 : JSON.parse(answer.toString().slice(1)).upgrades;
  };
  try {
    assert.deepEqual([await from("127.0.0.2"), await from("127.0.0.3"), await from("127.0.0.2")], [[], [], 429]);
  } finally {
    await proxy.close();
    await cluster.stop();
  }
});
