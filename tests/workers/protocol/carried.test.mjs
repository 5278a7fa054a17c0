// Links that the process's own node carries, on a virtual clock.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Reader } from "../../../worker/js/dist/wire/reader.js";
import { advance, reach, settle } from "./clock.mjs";
import { connectClients, fetchAcks, fetchIds, KIND, mockCluster, MockNode, w, watch } from "./mock_cluster.mjs";

const [DIAL, TO_ONE, TO_ALL, HANG_UP] = [114, 115, 116, 117];

/** Node 0 carries the links to the others. */
class MeshNode extends MockNode {
  settings = { ...this.settings, carries: this.number === 0 };
  hasUdp = true;
  hasTcp = true;
  sockets = new Set();
  /** All that the worker has written to this node's sockets. */
  written = "";
  #streams = new Map();

  upgrade(socket) {
    this.sockets.add(socket.on("close", () => this.sockets.delete(socket)));
    socket.on("data", (chunk) => (this.written += chunk));
    this.onSocket?.();
    if (this.hasTcp) super.upgrade(socket);
  }

  stop() {
    super.stop();
    for (const socket of this.sockets) socket.destroy();
  }

  handle(link, body) {
    const [kind, fields] = [body[0], new Reader(body, 1)];
    if (kind === KIND.hello) this.#streams.clear();
    if (kind === DIAL) {
      this.#open(link, fields.u32(), this.nodes[fields.u32()]);
    } else if (kind === TO_ONE) {
      const [stream, , run] = [this.#streams.get(fields.u32()), fields.u8(), fields.bytes()];
      stream?.forward(run);
    } else if (kind === TO_ALL) {
      const [flags, run] = [fields.u8(), fields.bytes()];
      for (const stream of this.#streams.values()) if (stream.peer.link === stream) stream.forward(run);
      if (flags & 2) this.read(link, run);
    } else if (kind === HANG_UP) {
      this.#streams.get(fields.u32())?.destroy();
    } else {
      super.handle(link, body);
    }
  }

  #open(home, id, peer) {
    const report = (kind, fill) => this.#streams.get(id) === stream && home.write(fill(w.begin(kind).u32(id)).finish());
    const stream = {
      peer,
      report,
      forward: (run) => peer.hasUdp && peer.read(stream, run),
      write: (run) => peer.hasUdp && run[4] !== 17 && report(42, (frame) => frame.bytes(run)),
      setSilent: (isSilent) => report(43, (frame) => frame.u8(Number(isSilent))),
      destroy: (cause = 0) => report(44, (frame) => frame.u8(cause).str("no mesh link")) && this.#streams.delete(id),
    };
    this.#streams.set(id, stream);
    peer.onDial?.();
    if (peer.hasUdp) report(41, (frame) => frame.u32(peer.revision));
    else stream.destroy(1);
  }
}

/** `last` has properties for the last node. */
async function meshCluster(t, size = 3, last = {}, options = {}) {
  const cluster = await mockCluster(t, size, (number, nodes) => Object.assign(new MeshNode(number, nodes), number === size - 1 && last), options);
  const { nodes } = cluster;
  const counts = (kind) => nodes.map((node) => node.received(kind).length);
  return { ...cluster, far: nodes.at(-1), counts, sockets: () => nodes.map(({ sockets }) => sockets.size) };
}

test("a process has one socket, writes each broadcast once, and pings only its own node", async (t) => {
  const { io, nodes, counts, sockets, warnings } = await meshCluster(t, 4);
  io.to("room").emit("plain");
  io.volatile.emit("fleeting");
  io.to("chat").emit("stored");
  const [acks, ids] = [fetchAcks(io), fetchIds(io)];
  await advance(12_000);
  // A stored event has a submission and a marker.
  const copies = ["plain", "fleeting", "stored", "question"].map((word) => nodes[0].written.split(word).length - 1);
  assert.deepEqual([sockets(), copies, warnings], [[1, 0, 0, 0], [1, 1, 2, 1], []]);
  assert.deepEqual([KIND.broadcast, KIND.publish, KIND.relay, KIND.ping].map(counts), [[2, 2, 2, 2], [1, 1, 1, 1], [0, 1, 1, 1], [6, 0, 0, 0]]);
  assert.deepEqual([acks.value, ids.value], [[0, 1, 2, 3], ["peer1", "peer2", "peer3"]]);
});

test("a node that QUIC does not reach gets a TCP link until QUIC works again", async (t) => {
  const { io, far, counts, sockets, warnings } = await meshCluster(t, 3, { hasUdp: false });
  io.emit("event");
  await advance(5000);
  assert.deepEqual([sockets(), counts(KIND.hello), counts(KIND.broadcast)], [[1, 0, 1], [1, 1, 1], [1, 1, 1]]);
  const calls = [];
  far.hasUdp = true;
  far.onDial = () => calls.length === 0 && calls.push(fetchAcks(io), fetchIds(io));
  await advance(6000);
  assert.deepEqual([sockets(), counts(KIND.hello), counts(KIND.broadcast), warnings], [[1, 0, 0], [1, 1, 2], [1, 1, 1], []]);
  assert.deepEqual(calls, [{ value: [0, 1, 2] }, { value: ["peer1", "peer2"] }]);
});

test("a TCP link with clients stays open when QUIC works again", async (t) => {
  const { io, far, counts, sockets } = await meshCluster(t, 3, { hasUdp: false });
  await connectClients(io, far, 1);
  far.hasUdp = true;
  await advance(5000);
  assert.deepEqual([sockets(), counts(KIND.hello), io.sockets.sockets.size], [[1, 0, 1], [1, 1, 1], 1]);
});

test("a TCP link does not switch back to QUIC while a response is pending", async (t) => {
  const { io, far, sockets } = await meshCluster(t, 3, { hasUdp: false });
  const [handle, unanswered] = [far.handle.bind(far), []];
  far.handle = (link, body) => (body[0] === KIND.broadcastAck ? unanswered.push([link, body]) : handle(link, body));
  const acks = fetchAcks(io);
  far.hasUdp = true;
  await advance(3000);
  assert.deepEqual(sockets(), [1, 0, 1]);
  handle(...unanswered[0]);
  await advance(3000);
  assert.deepEqual([sockets(), acks.value], [[1, 0, 0], [0, 1, 2]]);
});

test("a TCP link does not switch back to QUIC until its node has confirmed the events that cannot be resent", async (t) => {
  const { io, far, counts, sockets } = await meshCluster(t, 3, { hasUdp: false }, { maxBufferSize: 1 << 20 });
  far.hasUdp = true;
  far.onDial = () => {
    far.onDial = undefined;
    for (let count = 0; count < 8; count++) io.emit("event", "x".repeat(100_000));
  };
  await advance(6000);
  const lost = far.received(KIND.hello).map((fields) => fields.json().backlog.lost);
  assert.deepEqual([sockets(), counts(KIND.broadcast), lost], [[1, 0, 0], [8, 8, 8], [0, 0]]);
});

test("each switch back to QUIC that soon fails doubles the delay before the next", async (t) => {
  const { far, sockets } = await meshCluster(t);
  const seconds = [];
  for (let round = 0; round < 4; round++) {
    far.link.setSilent(true);
    await advance(500);
    let ms = 0;
    for (; sockets()[2] === 1; ms += 250) await advance(250);
    seconds.push(Math.floor(ms / 1000));
  }
  assert.deepEqual(seconds, [1, 2, 4, 8]);
});

test("a node that joins the mesh while its socket connects is carried", async (t) => {
  const { counts, sockets } = await meshCluster(t, 3, { hasUdp: false, onSocket() { this.hasUdp = true; } });
  assert.deepEqual([sockets(), counts(KIND.hello)], [[1, 0, 0], [1, 1, 1]]);
});

test("without TCP, the warning has both reasons and the link returns with the mesh", async (t) => {
  const { io, far, starling, warnings } = await meshCluster(t);
  far.hasUdp = far.hasTcp = false;
  far.link.destroy(1);
  await settle();
  const acks = fetchAcks(io);
  await advance(6000);
  assert.ok(acks.isPending);
  assert.match(warnings.join(), /cannot link to node2 at \S+ no response in 5000 ms; over QUIC: no mesh link/);
  far.hasUdp = true;
  await advance(500);
  assert.deepEqual([starling.nodes.length, acks], [3, { value: [0, 1, 2] }]);
});

for (const [fault, report] of [["stalls", (link) => link.setSilent(true)], ["breaks", (link) => link.destroy(1)]]) {
  test(`a link that ${fault} moves to TCP, with its broadcasts, acks and queries`, async (t) => {
    const { io, nodes, far, counts, sockets } = await meshCluster(t);
    far.hasUdp = false;
    for (const node of nodes.slice(0, 2)) node.list(["peer1"], nodes.slice(0, 2));
    io.emit("event");
    const calls = [fetchAcks(io), fetchIds(io)];
    await settle();
    far.onSocket = () => calls.push(fetchAcks(io), fetchIds(io));
    report(far.link);
    await advance(1000);
    assert.deepEqual([sockets(), counts(KIND.hello), counts(KIND.broadcast)], [[1, 0, 1], [1, 1, 2], [1, 1, 1]]);
    const complete = [{ value: [0, 1, 2] }, { value: ["peer1", "peer2"] }];
    assert.deepEqual(calls, [...complete, ...complete]);
  });
}

test("a node that was only paused keeps its link", async (t) => {
  const { far, counts, sockets } = await meshCluster(t);
  far.link.setSilent(true);
  await reach(() => far.sockets.size === 1);
  await advance(100);
  far.link.setSilent(false);
  await advance(2000);
  assert.deepEqual([sockets(), counts(KIND.hello)], [[1, 0, 0], [1, 1, 1]]);
});

test("all links end with the home link, and are then carried again", async (t) => {
  const { io, nodes, counts, sockets } = await meshCluster(t);
  nodes[0].link.destroy();
  io.emit("event");
  await advance(2000);
  assert.deepEqual([sockets(), counts(KIND.hello), counts(KIND.broadcast)], [[1, 0, 0], [2, 2, 2], [1, 1, 1]]);
});

test("a malformed frame ends only its link, and dropped events are reported", async (t) => {
  const { far, counts, warnings } = await meshCluster(t);
  far.link.report(45, (frame) => frame.u32(7));
  far.send(w.begin(255));
  await advance(1000);
  assert.deepEqual(counts(KIND.hello), [1, 1, 2]);
  assert.deepEqual(warnings, ["7 volatile events were dropped, because node2 reads too slowly", "the link to node2 ended: unknown frame kind 255"]);
});

test("clients of different nodes get separate turns, and an awaited join gets its reply past them", async (t) => {
  const { io, nodes } = await meshCluster(t);
  const steps = [];
  io.on("connection", (socket) => socket.on("work", async () => {
    steps.push("begin");
    await null;
    await socket.join("room");
    steps.push("end");
  }));
  const senders = [];
  for (const node of nodes) senders.push(await connectClients(io, node, 2));
  for (const send of senders) send("work");
  await reach(() => steps.length === 12);
  assert.deepEqual(steps, Array(6).fill(["begin", "end"]).flat());
});

test("a worker that closes sends its last broadcast to all nodes", async (t) => {
  const { io, starling, counts, sockets } = await meshCluster(t);
  io.emit("last");
  for (const closing = watch(starling.close()); closing.isPending;) await advance(250);
  assert.deepEqual([sockets(), counts(KIND.broadcast)], [[0, 0, 0], [1, 1, 1]]);
});

test("a node that is older than 0.7.0 gets no link over QUIC or TCP, and the warning names the upgrade", async (t) => {
  const { counts, warnings } = await meshCluster(t, 3, { revision: 6 });
  await advance(2000);
  assert.deepEqual(counts(KIND.hello), [1, 1, 0]);
  assert.match(warnings.join(), /cannot link to node2 .*upgrade all nodes and worker packages to 0\.8\.0 first; over QUIC: the node is older/);
});
