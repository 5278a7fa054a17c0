// The documented nginx file on a port other than 80, with large messages, and with a dead node.

import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { balancers, before as trusting } from "../support/balancers.mjs";
import { closeAll, connect, freshRoom, gets, join, publish, received, TRANSPORTS } from "../support/client.mjs";
import { freePorts, startCluster } from "../support/cluster.mjs";
import { fetchRaw } from "../support/raw.mjs";

describe("nginx as documented", () => {
  let cluster, proxy;
  before(async () => {
    const environment = { ...trusting, STARLING_SERVER__ALLOWED_ORIGINS: "[]", STARLING_SOCKETIO__MAX_PAYLOAD: "1500kB" };
    cluster = await startCluster(1, [], environment);
    const [live] = cluster.nodes;
    const [{ client: closed }] = await freePorts(1);
    proxy = await balancers.nginx([live, { ...live, url: `http://127.0.0.1:${closed}` }, live]);
  });
  after(async () => {
    closeAll();
    await proxy?.close();
    await cluster?.stop();
  });

  test("a request for a dead node goes to the next one", async () => {
    for (let request = 0; request < 30; request += 1) {
      assert.equal((await fetchRaw(`${proxy.url}/socket.io/?EIO=4&transport=polling`)).status, 200);
    }
  });

  test("a page of the same site connects, and a page of another port does not", async () => {
    for (const transports of Object.values(TRANSPORTS)) {
      await connect(proxy.url, { ...transports, extraHeaders: { origin: proxy.url } });
      await assert.rejects(connect(proxy.url, { ...transports, extraHeaders: { origin: "http://127.0.0.1" } }));
    }
  });

  test("a polling client can send more than nginx's default of 1 MiB", async () => {
    const [socket, room] = [await connect(proxy.url, { transports: ["polling"] }), freshRoom()];
    const photos = received(socket, "photo");
    await join(socket, room);
    await publish(socket, room, "photo", ["x".repeat(1_200_000)], { echo: true });
    await gets(photos, 1);
  });
});
