// Clients do not notice the documented rotation of the cluster key, nor a restart of another node after it.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { copyFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { ask, connect, join, MODES, publish, received } from "../support/client.mjs";
import { fleet } from "../support/fleet.mjs";
import { scatter } from "../support/scatter.mjs";

/** Follows docs/reference/configuration.md. */
async function rotate(key, nodes) {
  const reloads = (node) => node.metric("starling_cluster_key_reloads_total", { result: "replaced" });
  const step = async (change) => {
    const before = await Promise.all(nodes.map(reloads));
    change();
    await Promise.all(nodes.map((node, n) => node.until(async () => (await reloads(node)) > before[n], "to reload")));
  };
  await step(() => {
    copyFileSync(key, `${key}.previous`);
    writeFileSync(`${key}.new`, randomBytes(32).toString("hex"), { mode: 0o600 });
    renameSync(`${key}.new`, key);
  });
  await step(() => rmSync(`${key}.previous`));
}

async function startThree(t) {
  const { start, key, folder } = await fleet(t, 3);
  const nodes = await Promise.all([0, 1, 2].map((n) => start(n, [0, 1, 2])));
  await Promise.all(nodes.map((node) => node.until(async () => (await node.run("status")).code === 0, "to be healthy")));
  return { nodes, key, folder };
}

test("forwarded sessions survive a rotation", async (t) => {
  const { nodes, key } = await startThree(t);
  const proxy = await scatter(nodes);
  t.after(() => proxy.close());
  const sockets = await Promise.all(Object.values(MODES).flatMap((mode) => nodes.map(() => connect(proxy.url, mode))));
  const disconnects = sockets.map((socket) => received(socket, "disconnect"));
  const messages = sockets.map((socket) => received(socket, "m"));
  await Promise.all(sockets.map((socket) => join(socket, "room")));
  await rotate(key, nodes);
  await publish(await connect(nodes[0].url), "room", "m", [1]);
  await nodes[0].until(() => sockets.every((_, n) => messages[n].length + disconnects[n].length > 0), "to deliver");
  assert.deepEqual([disconnects.flat(), proxy.refusals], [[], []]);
});

test("a node that starts after a rotation recognizes earlier session and socket ids", async (t) => {
  const { nodes, key, folder } = await startThree(t);
  const socket = await connect(nodes[0].url, MODES["polling only"]);
  const recognizes = async (node) => {
    await node.ready();
    const other = await connect(node.url);
    assert.equal((await ask(other, "room:join", { room: id })).ok, false, "a socket's room is private");
    other.disconnect();
  };
  const { id } = socket;
  await rotate(key, nodes);
  await nodes[2].stop();
  rmSync(`${folder}/gw-2`, { recursive: true });
  await nodes[2].start();
  await nodes[2].ready();
  const isLinked = async (node) => (await node.cluster()).links.filter(({ state }) => state === "up").length === 2;
  await Promise.all(nodes.map((node) => node.until(() => isLinked(node), "to link to both peers")));
  const url = `${nodes[2].url}/socket.io/?EIO=4&transport=polling&sid=${socket.io.engine.id}`;
  const posted = await fetch(url, { method: "POST", body: '42["ignored"]' });
  assert.deepEqual([posted.status, await posted.text()], [200, "ok"]);
  await recognizes(nodes[2]);

  // A recovered socket keeps its id beyond a restart of all nodes.
  await Promise.all(nodes.map((node) => node.stop()));
  await Promise.all(nodes.map((node) => node.start()));
  await recognizes(nodes[1]);
});
