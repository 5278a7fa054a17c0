// In built-in rooms, a session moves to the node that receives its WebSocket. The packets are written by hand.

import assert from "node:assert/strict";
import { once } from "node:events";
import { after, before, test } from "node:test";
import { WebSocket } from "ws";
import { formed, startCluster } from "../support/cluster.mjs";
import { fetchRaw } from "../support/raw.mjs";

const BROWSER = { "user-agent": "Mozilla/5.0" };

let cluster;
before(async () => {
  cluster = await startCluster(3);
  await formed(cluster.nodes);
});
after(() => cluster?.stop());

async function request(node, sid, body, headers = BROWSER) {
  const url = `${node.url}/socket.io/?EIO=4&transport=polling${sid ? `&sid=${sid}` : ""}`;
  const response = await fetchRaw(url, { method: body ? "POST" : "GET", headers, body });
  return response.body.toString();
}

const handshake = async (node, headers) => JSON.parse((await request(node, "", undefined, headers)).slice(1)).sid;

/** Opens the WebSocket of an upgrade. `exchange` sends packets, and resolves to the next one that it receives. */
async function webSocket(t, node, sid) {
  const socket = new WebSocket(`${node.url.replace("http", "ws")}/socket.io/?EIO=4&transport=websocket&sid=${sid}`);
  t.after(() => socket.terminate());
  await once(socket, "open");
  const exchange = async (...packets) => {
    for (const packet of packets) socket.send(packet);
    return String((await once(socket, "message"))[0]);
  };
  return { socket, exchange };
}

test("a session moves to the node of its WebSocket if the client upgrades before its first polling request", async (t) => {
  const [first, second] = cluster.nodes;
  const { exchange } = await webSocket(t, second, await handshake(first, { "user-agent": "python-requests/2.32" }));
  assert.equal(await exchange("2probe"), "3probe");
  assert.match(await exchange("5", "40"), /^40\{"sid"/);
  const counts = [first.metric("starling_connections"), second.metric("starling_sessions_moved_total")];
  assert.deepEqual(await Promise.all(counts), [0, 1]);
});

test("after a failed upgrade, the original session id reaches the moved session through every node", async (t) => {
  const [first, , third] = cluster.nodes;
  const sid = await handshake(first);
  (await webSocket(t, third, sid)).socket.terminate();
  assert.equal(await third.metric("starling_sessions_moved_total"), 1);
  assert.equal(await request(first, sid, "40"), "ok");
  assert.match(await request(third, sid), /^40\{"sid"/);
  for (const [index, node] of cluster.nodes.entries()) {
    const polled = request(cluster.nodes[(index + 1) % 3], sid);
    assert.equal(await request(node, sid, `42${index}["room:join",{"room":"r${index}"}]`), "ok");
    assert.match(await polled, new RegExp(`^43${index}\\[`));
  }
  assert.equal(await request(third, sid, "1"), "ok");
  for (const node of cluster.nodes) assert.match(await request(node, sid), /Session ID unknown/);
});

test("a library that awaits polling replies before its upgrade gets them, and its WebSocket is relayed", async (t) => {
  const [first, second, third] = cluster.nodes;
  const library = { "user-agent": "Elephant.io/4.15" };
  const sid = await handshake(first, library);
  assert.equal(await request(third, sid, "40", library), "ok");
  const { exchange } = await webSocket(t, second, sid);
  assert.equal(await exchange("2probe"), "3probe");
  assert.match(await exchange("5"), /^40\{"sid"/);
  assert.equal(await second.metric("starling_relayed_websockets", { cause: "client" }), 1);
});
