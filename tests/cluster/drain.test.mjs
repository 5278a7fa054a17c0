// A node that stops sends its clients away at a pace, serves them until then, and tells newcomers to go elsewhere.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { after, afterEach, describe, test } from "node:test";
import { balancers, before } from "../support/balancers.mjs";
import { closeAll, connect, done, freshRoom, join, publish, range, received } from "../support/client.mjs";
import { startCluster, starling } from "../support/cluster.mjs";
import { freeze } from "../support/freeze.mjs";
import { fetchRaw } from "../support/raw.mjs";
import { ordinal, scatter } from "../support/scatter.mjs";
import { pause, until } from "../support/wait.mjs";

const WEBSOCKET = { transports: ["websocket"] };
const POLLING = { transports: ["polling"] };
const WINDOW_MS = 6_000;

/** When each of these sockets was sent away, and why. */
function partings(sockets) {
  const list = [];
  const note = (reason, details) => list.push({ at: performance.now(), reason, code: details?.context?.code });
  sockets.forEach((socket) => socket.on("disconnect", note));
  return list;
}

/** The most of these moments that lie within a second. */
function crowd(moments) {
  const within = (from) => moments.filter((at) => at >= from && at < from + 1_000).length;
  return Math.max(0, ...moments.map(within));
}

const lines = (node, what) => node.log.filter((line) => line.includes(what));

/** Runs a command of the binary against a node to its end. */
async function command(node, ...args) {
  const child = spawn(starling(), [...args, "--admin", node.admin], { stdio: ["ignore", "pipe", "pipe"] });
  let output = "";
  for (const stream of [child.stdout, child.stderr]) stream.setEncoding("utf8").on("data", (text) => (output += text));
  const [code] = await once(child, "close");
  return { code, output };
}

describe("three processes, one of which stops", () => {
  let cluster;
  const start = async (drain = {}, environment = {}) => {
    const settings = { WINDOW: `${WINDOW_MS}ms`, ...drain };
    const named = Object.entries(settings).map(([key, value]) => [`STARLING_DRAIN__${key}`, value]);
    cluster = await startCluster(3, [], { ...Object.fromEntries(named), ...environment });
    return cluster.nodes;
  };
  afterEach(async () => {
    closeAll();
    cluster?.nodes.forEach((node) => node.end || node.child?.kill("SIGCONT"));
    // Nobody is left to be sent anywhere.
    await cluster?.stop();
    cluster = undefined;
  });

  test("its clients are sent away evenly, by the transport alone, and it says every second how far it is", async (t) => {
    const [one, , three] = await start();
    const count = 120;
    const sockets = await Promise.all(range(0, count).map((n) => connect(three.url, n % 3 ? WEBSOCKET : {})));
    const left = partings(sockets);
    const began = performance.now();
    const ending = three.stop("SIGTERM");
    await until(async () => (await one.cluster()).members[2].state === "draining", 10_000, () => "the leave to be heard");
    assert.equal((await fetchRaw(`${three.admin}/readyz`)).status, 503);
    assert.equal(await three.metric("starling_draining"), 1);
    assert.ok((await three.metric("starling_drain_remaining_connections")) > 0);
    const end = await ending;
    assert.deepEqual([end.code, end.signal], [0, null], three.log.join("\n"));
    assert.deepEqual(new Set(left.map(({ reason }) => reason)), new Set(["transport close"]));
    assert.equal(left.length, count);
    const most = crowd(left.map(({ at }) => at));
    const [first, last] = [left[0].at - began, left.at(-1).at - began];
    t.diagnostic(`${count} clients in ${WINDOW_MS} ms: first ${first.toFixed()} ms, last ${last.toFixed()} ms, at most ${most} in a second`);
    // A stalled process bunches departures, but never makes one early.
    const rate = (count / WINDOW_MS) * 1_000;
    for (const [n, { at }] of left.entries()) assert.ok(n < 1.5 * rate * Math.max(1, (at - began) / 1_000), `${n + 1} left within ${at - began} ms`);
    assert.ok(most <= 4 * rate, `${most} in one second`);
    assert.ok(last > WINDOW_MS * 0.8 && last < WINDOW_MS + 5_000, `the last left after ${last} ms`);
    const said = lines(three, "draining state");
    assert.ok(said.length >= 3 && said.length <= end.ms / 1_000 + 1, `${said.length} lines in ${end.ms} ms`);
    for (const line of said) assert.match(line, /remaining=\d+ rate=\d+ eta=\d+s/);
  });

  test("whoever it still has is served; whoever comes new is told why not", async () => {
    const [one, , three] = await start();
    const room = freshRoom();
    const listener = await connect(one.url, WEBSOCKET);
    const heard = received(listener, "m");
    await join(listener, room);
    const some = await Promise.all(range(0, 20).map((n) => connect(three.url, n % 2 ? WEBSOCKET : POLLING)));
    // With fewer clients, the drain would not take its whole window.
    await Promise.all(range(0, 40).map(() => connect(three.url, WEBSOCKET)));
    const ending = three.stop("SIGTERM");
    await until(() => lines(three, "draining begins").length > 0, 10_000, () => "the drain to begin");
    // Publishes are taken, and answered, until the very end of each connection.
    let [sent, acked, lost] = [0, 0, 0];
    const talk = some.map(async (socket) => {
      while (socket.connected) {
        sent += 1;
        const answer = await socket.timeout(8_000).emitWithAck("room:publish", { room, event: "m", args: [sent] }).catch(() => undefined);
        if (answer === undefined) lost += 1;
        else {
          assert.equal(answer.ok, true, JSON.stringify(answer));
          acked += 1;
        }
        await pause(50);
      }
    });
    await until(() => three.metric("starling_drain_remaining_connections").then((left) => left < 60), 10_000, () => "some to leave");
    for (const transport of ["polling", "websocket"]) {
      const headers = transport === "websocket" ? { connection: "upgrade", upgrade: "websocket", "sec-websocket-version": "13", "sec-websocket-key": "bG9hZHRlc3Qta2V5LTAwMQ==" } : {};
      const refusal = await fetchRaw(`${three.url}/socket.io/?EIO=4&transport=${transport}`, { headers });
      assert.equal(refusal.status, 503, transport);
      assert.match(refusal.body.toString(), /this node stops; others go on/);
      assert.equal(refusal.headers["retry-after"], "1");
      assert.equal(refusal.headers.connection, "close");
    }
    assert.ok((await three.metric("starling_rejected_total", { reason: "draining" })) >= 2);
    await assert.rejects(connect(three.url, POLLING), /xhr poll error/);
    await Promise.all(talk);
    const end = await ending;
    assert.equal(end.code, 0, three.log.join("\n"));
    assert.ok(acked > 100 && lost <= 20, `${acked} acked, ${lost} lost of ${sent}`);
    await until(() => heard.length >= acked, 5_000, () => `${acked} messages, heard ${heard.length}`);
  });

  test("a drain disconnects a few clients at ten a second, and so ends before its window does", async () => {
    const [, , three] = await start({ WINDOW: "60s" });
    const left = partings(await Promise.all(range(0, 24).map(() => connect(three.url, WEBSOCKET))));
    const began = performance.now();
    const end = await three.stop("SIGTERM");
    assert.deepEqual([end.code, left.length, lines(three, "did not close in time")], [0, 24, []], three.log.join("\n"));
    const last = left.at(-1).at - began;
    assert.ok(last > 2_000 && last < 10_000, `the last left after ${last} ms`);
  });

  test("a WebSocket is closed with 1001 and the word for it", async () => {
    const [, , three] = await start({ WINDOW: "1s" });
    const socket = await connect(three.url, WEBSOCKET);
    const closed = new Promise((tell) => socket.once("disconnect", (_, details) => tell(details.context)));
    three.child.kill("SIGTERM");
    const { code, reason } = await closed;
    assert.deepEqual([code, reason], [1001, "draining"]);
  });

  test("a second signal closes what is left at once, and slots are handed over all the same", async () => {
    const [, , three] = await start({ WINDOW: "60s" });
    const sockets = await Promise.all(range(0, 80).map((n) => connect(three.url, n % 5 ? WEBSOCKET : POLLING)));
    for (const socket of sockets.slice(0, 12)) await publish(socket, freshRoom(), "m", [1]);
    const left = partings(sockets);
    const ending = three.stop("SIGTERM");
    await until(() => left.length > 5, 10_000, () => "the drain to begin");
    assert.ok(left.length < 50, `${left.length} left before the second signal`);
    const second = performance.now();
    three.child.kill("SIGTERM");
    const end = await ending;
    assert.equal(end.code, 0, three.log.join("\n"));
    assert.ok(performance.now() - second < 9_000, `took ${performance.now() - second} ms`);
    await until(() => left.length >= 80, 10_000, () => "everybody to be sent away");
    assert.equal(left.length, 80);
    assert.equal(lines(three, "connections are closed at once").length, 1);
    assert.equal(lines(three, "asked to stop sooner").length, 1);
    assert.equal(lines(three, "all slots are with other nodes").length, 1);
  });

  test("the admin port and `starling drain` do the same, once, and only for who may", async () => {
    const [, , three] = await start({ WINDOW: "4s" });
    const sockets = await Promise.all(range(0, 40).map(() => connect(three.url, WEBSOCKET)));
    const left = partings(sockets);
    const before = await (await fetch(`${three.admin}/api/drain`)).json();
    assert.equal(before.state, "serving");
    const foreign = await fetchRaw(`${three.admin}/api/drain`, { method: "POST", headers: { origin: "http://evil.example" } });
    assert.equal(foreign.status, 403);
    const wrong = await fetchRaw(`${three.admin}/api/drain`, { method: "POST", body: '{"soon":true}' });
    assert.equal(wrong.status, 400);
    assert.equal((await (await fetch(`${three.admin}/api/drain`)).json()).state, "serving");
    const { code, output } = await command(three, "drain", "--wait");
    assert.equal(code, 0, output);
    assert.match(output, /closing: \d+ of 40 connections left, \d+ a second/);
    assert.match(output, /the node has ended/);
    await three.exited;
    assert.deepEqual([three.end.code, three.end.signal], [0, null]);
    assert.equal(left.length, 40);
    assert.equal((await command(three, "drain")).code, 3, "nobody is there any more");
  });

  test("a peer that says nothing keeps it no longer than it may, and it says what it left", async () => {
    const nodes = await start({ WINDOW: "0s", HANDOVER: "3s" });
    const sender = await connect(nodes[0].url, WEBSOCKET);
    for (const room of range(0, 36).map(freshRoom)) await publish(sender, room, "m", [1]);
    // The counts are up to a second old, and those from before the first publish are safe too.
    const inSync = async () => {
      const { safe_to_lose_one: safe, members } = await nodes[2].cluster();
      const sum = (role) => members.reduce((total, { open }) => total + open[role], 0);
      return safe && members.every(({ open }) => open.owned > 0) && sum("replica") === sum("owned");
    };
    await until(inSync, 20_000, () => "every replica to be in sync");
    freeze(nodes[1].child.pid);
    freeze(nodes[0].child.pid);
    const end = await nodes[2].stop("SIGTERM");
    assert.deepEqual([end.code, end.signal], [0, null], nodes[2].log.join("\n"));
    assert.ok(end.ms < 12_000, `took ${end.ms} ms`);
    assert.equal(lines(nodes[2], "not all slots were handed over in time").length, 1, nodes[2].log.join("\n"));
  });

  test("sessions of other nodes whose requests it carries go on, and carried WebSockets are sent away in order", async () => {
    const nodes = await start({ WINDOW: "2s" }, { STARLING_CLUSTER__MOVE_SESSIONS: "never" });
    // Everything of a session goes through the last node, and through the next one when that has gone.
    let stale = true;
    const proxy = await scatter(nodes, ({ home }) => (stale ? 2 : (home + 1) % 2));
    const direct = await scatter(nodes.slice(0, 2), ({ home }) => home);
    try {
      const [room, quiet] = [freshRoom(), freshRoom()];
      const sender = await connect(nodes[0].url, WEBSOCKET);
      const all = [];
      while (all.filter(({ home }) => home < 2).length < 12) {
        const polls = all.length % 2 === 1;
        const socket = await connect(proxy.url, polls ? POLLING : {});
        // Nothing is said in the room of some: their polls wait.
        all.push({ socket, home: ordinal(socket.io.engine.id), polls, room: polls && all.length % 4 === 1 ? quiet : room });
      }
      const elsewhere = all.filter(({ home }) => home < 2);
      const upgraded = () => elsewhere.every(({ socket, polls }) => polls || socket.io.engine.transport.name === "websocket");
      await until(upgraded, 5_000, () => "upgrades");
      const lists = [];
      for (const { socket, room } of elsewhere) {
        lists.push(received(socket, "m"));
        await join(socket, room);
      }
      assert.ok(elsewhere.some((one) => one.room === quiet));
      const polling = elsewhere.filter(({ polls }) => polls);
      const [cut, closed] = [partings(polling.map(({ socket }) => socket)), partings(elsewhere.filter(({ polls }) => !polls).map(({ socket }) => socket))];
      let n = 0;
      let over = false;
      const talk = (async () => {
        while (!over) {
          await publish(sender, room, "m", [(n += 1)]);
          await pause(40);
        }
      })();
      await until(async () => (await nodes[2].metric("starling_forwarded_upgrades")) > 0, 10_000, () => "carried WebSockets");
      const ending = nodes[2].stop("SIGTERM");
      await pause(800);
      stale = false;
      const end = await ending;
      assert.equal(end.code, 0, nodes[2].log.join("\n"));
      for (const what of ["did not close in time", "are cut off"]) assert.deepEqual(lines(nodes[2], what), []);
      await pause(1_000);
      over = true;
      await talk;
      assert.deepEqual(cut, [], "a session of another node that polls is not cut");
      assert.equal(closed.length, elsewhere.length - polling.length);
      assert.deepEqual(new Set(closed.map(({ reason }) => reason)), new Set(["transport close"]));
      for (const { at, code } of closed) assert.equal(code, 1001, `closed at ${at}`);
      await publish(sender, quiet, "m", [1]);
      for (const [index, { polls, room: its }] of elsewhere.entries()) {
        const seen = lists[index];
        const whole = its === quiet ? 1 : polls ? n : seen.length;
        await until(() => seen.length >= whole, 10_000, () => `${whole} messages, got ${seen.length}`);
        assert.deepEqual(seen, range(1, whole + 1), "nothing is lost or repeated before the end");
      }
    } finally {
      await proxy.close();
      await direct.close();
    }
  });

  test("members are not told of anything but who leaves, and come back elsewhere", async () => {
    const [one, two, three] = await start({ WINDOW: "1s" });
    const room = freshRoom();
    const witness = await connect(one.url, WEBSOCKET);
    const notices = [];
    witness.on("room:joined", ({ member }) => notices.push(`+${member.id}`));
    witness.on("room:left", ({ member }) => notices.push(`-${member.id}`));
    await join(witness, room, { presence: true });
    const stays = await connect(two.url, WEBSOCKET);
    await join(stays, room, { presence: true });
    const goes = await connect(three.url, WEBSOCKET);
    await join(goes, room, { presence: true });
    const id = goes.id;
    await three.stop("SIGTERM");
    await until(() => notices.length >= 3, 5_000, () => `notices: ${notices}`);
    await pause(1_500);
    assert.deepEqual(notices, [`+${stays.id}`, `+${id}`, `-${id}`]);
    const { members, partial } = await done(witness, "room:presence", { room });
    assert.deepEqual([members.length, partial], [2, false]);
  });
});

for (const [name, balancer] of Object.entries(balancers)) {
  test(`behind ${name} nobody is refused while a node stops`, async (t) => {
    const cluster = await startCluster(3, [], { ...before, STARLING_DRAIN__WINDOW: "3s", STARLING_DRAIN__DELAY: "2s" });
    t.after(() => cluster.stop());
    const proxy = await balancer(cluster.nodes);
    t.after(() => proxy.close());
    const back = { reconnection: true, reconnectionDelay: 100, reconnectionDelayMax: 200 };
    const sockets = await Promise.all(range(0, 30).map((n) => connect(proxy.url, n % 2 ? back : { ...back, ...WEBSOCKET })));
    const [refusals, left] = [[], partings(sockets)];
    sockets.forEach((socket) => socket.io.on("reconnect_error", (error) => refusals.push(`a client: ${error.message}`)));
    const ending = cluster.nodes[2].stop("SIGTERM");
    let [over, asked] = [false, 0];
    ending.then(() => (over = true));
    while (!over) {
      const { status, body } = await fetchRaw(`${proxy.url}/socket.io/?EIO=4&transport=polling`);
      asked += 1;
      if (status !== 200) refusals.push(`${status} ${body}`);
      await pause(40);
    }
    assert.equal((await ending).code, 0);
    await until(() => sockets.every((socket) => socket.connected), 10_000, () => "everybody to be back");
    t.diagnostic(`${asked} newcomers, ${left.length} of 30 clients sent away, ${refusals.length} refused`);
    assert.deepEqual(refusals, []);
    assert.ok(asked > 30 && left.length > 0);
    closeAll();
  });
}

describe("the only process", () => {
  let cluster;
  after(() => cluster?.stop());

  test("has nobody to send its clients to and lets them go at once", async () => {
    cluster = await startCluster(1, [], { STARLING_DRAIN__WINDOW: "60s" });
    const [node] = cluster.nodes;
    const sockets = await Promise.all(range(0, 20).map((n) => connect(node.url, n % 2 ? WEBSOCKET : POLLING)));
    const left = partings(sockets);
    const end = await node.stop("SIGTERM");
    assert.deepEqual([end.code, end.signal], [0, null], node.log.join("\n"));
    assert.ok(end.ms < 9_000, `took ${end.ms} ms`);
    await until(() => left.length === 20, 10_000, () => "everybody to be sent away");
    assert.equal(lines(node, "no other node is there").length, 1);
  });
});
