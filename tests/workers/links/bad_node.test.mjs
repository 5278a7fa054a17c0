// A node that is frozen, or that a worker has not reached, harms only its own clients.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { before, describe, test } from "node:test";
import { starling } from "../../support/cluster.mjs";
import { LinkRelay } from "../../support/link_relay.mjs";
import { freePort } from "../../support/ports.mjs";
import * as harness from "../../support/workers/harness.mjs";

const { connectTo, eventually, next, range, received, startTwoWorkers } = harness;

describe("one bad node", () => {
  const environments = [{}, {}, {}];
  let relay;
  before(async () => {
    relay = await LinkRelay.start(() => nodes[2].admin);
    environments[2].STARLING_SERVER__ADMIN_URL = relay.url;
  });
  const nodes = harness.sharedNodes(3, "", undefined, environments);

  test("calls go on through the other nodes, and nothing is repeated when it returns", async () => {
    await harness.healed(nodes);
    const [one, two] = await startTwoWorkers(nodes);
    const [ann] = await connectTo(two, nodes[1]);
    const calls = [];
    two.io.on("call", (n, reply) => reply(calls.push(n)));
    ann.on("question", (reply) => reply("yes"));
    const thaw = harness.freeze(nodes[0]);
    one.io.socketsJoin("chat:frozen");
    for (const n of range(3)) one.io.to("chat:frozen").emit("n", n);
    // This call is awaited only after the thaw, because it must wait for any clients that the frozen node may have.
    const acks = one.io.timeout(60_000).emitWithAck("question");
    const [sockets, replies, page] = await Promise.all([
      one.io.in("chat:frozen").fetchSockets(),
      one.io.serverSideEmitWithAck("call", 0),
      one.starling.history("chat:frozen", { last: 9 }),
    ]);
    assert.deepEqual([sockets.length, replies, page.events.flatMap(({ args }) => args)], [1, [1], range(3)]);
    thaw();
    assert.deepEqual(await acks, ["yes"]);
    await harness.healed(nodes);
    await one.io.serverSideEmitWithAck("call", 1);
    assert.deepEqual([calls, received(ann, "n")], [range(2), range(3)]);
  });

  test("a socket that joins a room whose broadcast waits for a failover gets the later broadcasts too", async () => {
    await harness.healed(nodes);
    const [one, two] = await startTwoWorkers(nodes);
    const [[ann, annAtTwo], [bob, bobAtOne]] = [await connectTo(two, nodes[1]), await connectTo(one, nodes[1])];
    const stored = range(30).map((n) => `chat:${n}`);
    for (const room of stored) await two.starling.join(annAtTwo, room, { last: 1 });
    harness.freeze(nodes[0]);
    for (const room of stored) one.io.to(room).emit("stored");
    one.io.to([stored[0], "late"]).emit("n", 0);
    one.io.to("late").emit("n", 1);
    bobAtOne.emit("routed");
    await next(bob, "routed");
    annAtTwo.join("late");
    annAtTwo.emit("n", "joined");
    await eventually(() => received(ann, "n").includes("joined"));
    one.io.to("late").emit("n", 2);
    await eventually(() => received(ann, "n").includes(2));
    // On a very slow machine the failover ends before the join.
    const events = received(ann, "n");
    assert.deepEqual(events, events[0] === "joined" ? ["joined", 0, 1, 2] : [0, "joined", 2]);
  });

  test("a join with history repeats no event while the node is far behind on their worker's link", async () => {
    await harness.healed(nodes);
    const [one, two] = [await harness.startWorker(nodes, undefined, { name: "behind" }), await harness.startWorker(nodes)];
    await harness.seeEachOther([one, two]);
    // A worker submits all events for storage through the link that it used for the first one. Cut the relayed link
    // during that first event, so that later events are still stored while `relay.hold` blocks that link.
    relay.cut("behind");
    await eventually(() => one.starling.nodes.length === 2);
    one.io.to("chat:first").emit("n", 0);
    await one.starling.history("chat:first", { last: 1 });
    relay.restore("behind");
    await eventually(() => one.starling.nodes.length === 3);
    const [ann, annAtTwo] = await connectTo(two, nodes[2]);
    const [room, release] = ["chat:behind", relay.hold("behind")];
    for (const n of range(70)) one.io.to(room).emit("n", n);
    await eventually(async () => (await two.starling.history(room, { last: 1 })).events[0]?.args[0] === 69);
    const { offset, count } = await two.starling.join(annAtTwo, room, { last: 10 });
    release();
    one.io.to(room).emit("n", 70);
    await eventually(() => received(ann, "n").includes(70));
    assert.deepEqual(received(ann, "n"), range(71).slice(offset - count));
  });

  test("a node that has missed a worker's broadcast gets it on the next link", async () => {
    const [one, two] = await startTwoWorkers(nodes);
    const [[, socket], [bob], [cat]] = [
      await connectTo(one, nodes[1]),
      await connectTo(two, nodes[1]),
      await connectTo(two, nodes[2]),
    ];
    socket.conn.link.fail("link_lost", "the test has cut it");
    one.io.emit("n", 0);
    await eventually(() => [bob, cat].every((client) => client.connected && received(client, "n").length === 1));
  });

  test("a restarted node is not ready until every running worker has linked", async () => {
    await harness.startWorker(nodes, undefined, { name: "late" });
    await harness.startWorker(nodes);
    await nodes[2].stop("SIGKILL");
    relay.cut("late");
    const started = nodes[2].start();
    const status = () => new Promise((done) => execFile(starling(), ["status", "--admin", nodes[0].admin], (_, text) => done(text)));
    await eventually(async () => /DEGRADED.*admits no clients.*: late\n/.test(await status()));
    assert.equal((await fetch(`${nodes[2].admin}/readyz`)).status, 503);
    assert.equal((await fetch(`${nodes[2].url}/socket.io/?EIO=4&transport=polling`)).status, 503);
    relay.restore("late");
    await started;
    await harness.connect(nodes[2]);
  });

  test("a restarted node does not wait for a stuck worker, whose later link closes no client", async () => {
    const stuck = await harness.startProcess(nodes, "stuck");
    const ann = await harness.connect(nodes[0]);
    await harness.startWorker(nodes);
    await nodes[2].stop("SIGKILL");
    await ann.emitWithAck("broadcast", "before");
    stuck.kill("SIGSTOP");
    await nodes[2].start();
    const bob = await harness.connect(nodes[2]);
    stuck.kill("SIGCONT");
    await ann.emitWithAck("broadcast", "after");
    await eventually(() => received(bob, "n").includes("after"));
    assert.deepEqual([bob.connected, received(bob, "n")], [true, ["after"]]);
  });

  test("the readiness port follows the worker's state", async () => {
    const port = (process.env.STARLING_READY_PORT = await freePort());
    harness.defer(() => delete process.env.STARLING_READY_PORT);
    let open;
    await harness.startWorker(nodes, undefined, { ready: new Promise((resolve) => (open = resolve)) });
    const probe = async () => (await fetch(`http://127.0.0.1:${port}/`)).status;
    assert.equal(await probe(), 503);
    open();
    await eventually(async () => (await probe()) === 200);
  });
});
