// The default limits as a whole: stock clients from ten addresses connect at once through nginx, talk, and survive a drain.

import assert from "node:assert/strict";
import { Agent } from "node:http";
import { io } from "socket.io-client";
import { balancers } from "./balancers.mjs";
import { closeLater, MODES, range } from "./client.mjs";
import { withNodes } from "./configured.mjs";
import { pause, until } from "./wait.mjs";

const ADDRESSES = 10;
const ROOM_SIZE = 5;
const WAIT_MS = 120_000;
/** Refusals that the cluster may give while a node leaves, and that clients retry. */
const TRANSIENT = new Set(["draining", "overloaded", "timeout"]);
/** Values of `reason` in `starling_rejected_total` that mean that a limit has hurt a client. */
const LIMITS = ["connections", "per_ip", "per_ip_rate", "failed_auth", "rate_limited", "slow_consumer", "packets", "body"];

/** One stock client. It publishes numbered events to its room, and records what it receives from each of the other members. */
class Member {
  constructor(url, index) {
    const modes = Object.values(MODES);
    const agent = new Agent({ localAddress: `127.0.0.${2 + (index % ADDRESSES)}` });
    Object.assign(this, { index, room: `room-${Math.floor(index / ROOM_SIZE)}`, sent: 0, got: new Map(), recovered: [] });
    this.socket = closeLater(io(url, { forceNew: true, agent, auth: { recovery: true }, ...modes[index % modes.length] }));
    this.socket.on("connect", () => this.recovered.push(Boolean(this.socket.recovered)));
    this.socket.on("m", (from, n) => this.got.set(from, [...(this.got.get(from) ?? []), n]));
  }

  /** Emits until the node acknowledges. A lost connection is no failure, but a refusal for good is. */
  async request(event, argument) {
    for (const end = performance.now() + WAIT_MS; performance.now() < end; await pause(250)) {
      assert.ok(this.socket.active, `client ${this.index} was refused for good`);
      const reply = await this.socket.timeout(30_000).emitWithAck(event, argument).catch(() => ({ code: "timeout" }));
      if (reply.ok) return;
      assert.ok(TRANSIENT.has(reply.code), `client ${this.index}, ${event}: ${JSON.stringify(reply)}`);
    }
    assert.fail(`client ${this.index} got no acknowledgement of ${event}`);
  }

  async talk(isOver, every) {
    await pause(Math.random() * every);
    for (; !isOver(); await pause(every)) {
      await this.request("room:publish", { room: this.room, event: "m", args: [this.index, this.sent], id: `${this.index}-${this.sent}` });
      this.sent += 1;
    }
  }

  from(other) {
    return this.got.get(other.index) ?? [];
  }
}

/** Runs the trial, with the drain a third of the way in. Throws unless every event arrived once and in order; returns figures. */
export const tryPopulation = ({ clients, seconds, every }) =>
  withNodes(3, 'server.trusted_proxies = ["127.0.0.1/32"]', async (nodes) => {
    const nginx = await balancers.nginx(nodes);
    try {
      const start = performance.now();
      const members = range(0, clients).map((index) => new Member(nginx.url, index));
      await Promise.all(members.map((member) => member.request("room:join", { room: member.room })));
      const joinedMs = Math.round(performance.now() - start);
      await assertNoLimitWasHit(nodes);

      const end = performance.now() + seconds * 1_000;
      const isOver = () => performance.now() > end && nodes[0].end !== undefined;
      await Promise.all([drain(nodes[0], (seconds * 1_000) / 3), ...members.map((member) => member.talk(isOver, every))]);

      const rooms = range(0, Math.ceil(clients / ROOM_SIZE)).map((n) => members.slice(n * ROOM_SIZE, (n + 1) * ROOM_SIZE));
      const pairs = rooms.flatMap((room) => room.flatMap((to) => room.filter((from) => from !== to).map((from) => [from, to])));
      const fresh = () => members.filter(({ recovered }) => recovered.slice(1).includes(false)).length;
      const behind = () => pairs.filter(([from, to]) => to.from(from).length < from.sent).length;
      await until(() => fresh() > 0 || behind() === 0, WAIT_MS, () => `the last events of ${behind()} pairs of clients`);
      assert.equal(fresh(), 0, "clients that reconnected without recovering their session");
      for (const [from, to] of pairs) assert.deepEqual(to.from(from), range(0, from.sent), `from ${from.index} to ${to.index}`);
      await assertNoLimitWasHit(nodes.slice(1));

      const sum = (values) => values.reduce((total, value) => total + value, 0);
      const recoveries = sum(members.map(({ recovered }) => recovered.length - 1));
      assert.ok(recoveries > 0, "the drain moved no client");
      return { joinedMs, published: sum(members.map(({ sent }) => sent)), delivered: sum(pairs.map(([from]) => from.sent)), recoveries };
    } finally {
      await nginx.close();
    }
  });

async function drain(node, afterMs) {
  await pause(afterMs);
  await assertNoLimitWasHit([node]);
  node.child.kill("SIGTERM");
  assert.equal((await node.exited).code, 0, node.log.slice(-20).join("\n"));
}

async function assertNoLimitWasHit(nodes) {
  for (const node of nodes) {
    for (const reason of LIMITS) assert.equal(await node.metric("starling_rejected_total", { reason }), 0, `${node.name}: ${reason}`);
  }
}
