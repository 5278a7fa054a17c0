// Rolls one node of a cluster back to 0.4.0, whose binary is RELEASED_BIN, and forward again.
//
// That release takes a masked socket id for an ordinary room. Sockets that have one must still get each direct event
// once and keep their sessions, and new sockets must get the plain form for as long as that node runs.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { formed, starling, startCluster } from "../support/cluster.mjs";
import { closeOld, connectOld } from "../support/old_client.mjs";
import { connect, defer, eventually, healed, post, range, sharedNodes, startWorker } from "../support/workers/harness.mjs";

/** The start of a plain id on the only shard of the first node. */
const PLAIN = "AAAA";

async function replaceLast(nodes, binary) {
  await healed(nodes);
  await nodes.at(-1).stop();
  nodes.at(-1).binary = binary;
  await nodes.at(-1).start();
  await formed(nodes);
  await healed(nodes);
}

/** Sends each client an event through each node, twice, so that a repeat of the first round shows. */
async function assertReachable(nodes, clients) {
  for (const client of clients) {
    const [seen, sent] = [[], []];
    client.on("direct", (value) => seen.push(value));
    for (const node of [...nodes, ...nodes]) {
      sent.push(node.name);
      await post(node, "publish", { room: client.id, event: "direct", args: [node.name] });
      await eventually(() => seen.length >= sent.length);
    }
    assert.deepEqual(seen, sent);
  }
}

/** `meanwhile` gets the clients with masked ids while the older node runs. */
async function rollBackAndForward(nodes, meanwhile = () => {}) {
  const [masked, legacy] = [await Promise.all(range(5).map(() => connect(nodes[0]))), await connectOld(nodes[0].url)];
  defer(closeOld);
  assert.ok(masked.every(({ id }) => !id.startsWith(PLAIN)));
  await replaceLast(nodes, process.env.RELEASED_BIN);
  const plain = await connect(nodes[0]);
  assert.ok(plain.id.startsWith(PLAIN), plain.id);
  await assertReachable(nodes, [...masked, legacy, plain]);
  await meanwhile(masked);
  await replaceLast(nodes, starling());
  await eventually(async () => !(await connect(nodes[0])).id.startsWith(PLAIN));
  await assertReachable(nodes, [...masked.slice(1), legacy, plain]);
}

describe("a rollback", () => {
  const nodes = sharedNodes(3, "socketio.allow_eio3 = true\nserver.shards = 1");
  const server = { allowEIO3: true };

  test("with built-in rooms", async () => {
    const cluster = await startCluster(3, ["--shards", "1"], { STARLING_SOCKETIO__ALLOW_EIO3: "true" });
    defer(cluster.stop);
    await rollBackAndForward(cluster.nodes);
  });

  test("with a worker", async () => {
    await startWorker(nodes, undefined, { server });
    await rollBackAndForward(nodes);
  });

  test("with a session that recovers on the older node", async () => {
    await startWorker(nodes, undefined, { server, recover: true });
    await rollBackAndForward(nodes, async ([client]) => {
      const { id } = client;
      client.io.engine.close();
      await eventually(() => !client.connected);
      client.io.uri = nodes.at(-1).url;
      client.connect();
      await eventually(() => client.connected);
      assert.deepEqual([client.id, client.recovered, client.io.engine.port], [id, true, new URL(client.io.uri).port]);
      await assertReachable(nodes, [client]);
    });
  });
});
