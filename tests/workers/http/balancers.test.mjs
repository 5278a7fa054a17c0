// The documented nginx and HAProxy files, through restarts of the only worker and of the nodes.

import assert from "node:assert/strict";
import { once } from "node:events";
import { get } from "node:http";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { balancers } from "../../support/balancers.mjs";
import { fetchRaw } from "../../support/raw.mjs";
import { connect, defer, range, sharedNodes, startWorker } from "../../support/workers/harness.mjs";

const handshake = async ({ url }) => (await fetchRaw(`${url}/socket.io/?EIO=4&transport=polling`)).status;

async function upgrade({ url }) {
  const key = { "sec-websocket-key": "dGhlIHNhbXBsZSBub25jZQ==", "sec-websocket-version": "13" };
  const headers = { connection: "Upgrade", upgrade: "websocket", ...key };
  const request = get(`${url}/socket.io/?EIO=4&transport=websocket`, { headers, agent: false });
  const [response] = await Promise.race([once(request, "upgrade"), once(request, "response")]);
  response.socket.destroy();
  return response.statusCode;
}

describe("behind a balancer", () => {
  const nodes = sharedNodes(3, 'server.trusted_proxies = ["127.0.0.1"]');

  for (const [name, start] of Object.entries(balancers)) {
    test(`${name} admits clients as soon as the only worker is back, and ignores their forwarding headers`, async () => {
      const [proxy, old] = [await start(nodes), await startWorker(nodes)];
      defer(proxy.close);
      await old.starling.close({ window: 0 });
      assert.deepEqual(await Promise.all(range(3).map(() => handshake(proxy))), [503, 503, 503]);
      const { io } = await startWorker(nodes);
      const extraHeaders = { origin: proxy.url, "x-forwarded-proto": "https", "x-forwarded-host": "other.test" };
      const { id } = await connect(proxy, { extraHeaders });
      assert.equal(io.sockets.sockets.get(id).handshake.secure, false);
    });

    test(`${name} refuses no handshake during a rolling restart without pauses`, async () => {
      await startWorker(nodes);
      const [proxy, statuses] = [await start(nodes), new Set()];
      defer(proxy.close);
      for (const node of nodes) {
        const restarted = node.stop().then(() => node.start()).then(() => true);
        do {
          for (const status of await Promise.all([handshake(proxy), upgrade(proxy)])) statuses.add(status);
        } while (!(await Promise.race([restarted, sleep(50)])));
      }
      assert.deepEqual([...statuses], [200, 101]);
    });
  }
});
