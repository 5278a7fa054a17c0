// Which servers get the application's clients. Jobs and servers on another path must not.

import assert from "node:assert/strict";
import { rmSync } from "node:fs";
import { describe, test } from "node:test";
import * as harness from "../../support/workers/harness.mjs";

const { connect, eventually, next, range } = harness;
const named = (name) => (io) => io.on("connection", (socket) => socket.on("who", (reply) => reply(name)));
const start = (nodes, setUp, options) => harness.startWorker(nodes, setUp, { serveClients: undefined, ...options });
const whoServes = async (node) => (await connect(node)).timeout(20_000).emitWithAck("who");

describe("a server without handlers", () => {
  const nodes = harness.sharedNodes(3);

  test("serves clients until the cluster has an application, and then only emits", async () => {
    const job = await start(nodes);
    const stranger = await connect(nodes[0]);
    const application = await start(nodes, named("application"));
    await harness.readyOnAllNodes(application);
    await eventually(() => !stranger.connected);
    for (const n of range(9)) assert.equal(await whoServes(nodes[n % 3]), "application");
    const member = await connect(nodes[1]);
    job.io.emit("invoice");
    await next(member, "invoice");
    await eventually(() => job.warnings.some(({ code }) => code === "no_clients"));
    await application.starling.close({ window: 0 });
    await harness.assertNoWorker(nodes[0]);
  });

  test("gets no clients after all nodes have crashed and one has lost its disk", async () => {
    await start(nodes, named("application")).then(({ starling }) => starling.close());
    await Promise.all(nodes.map((node) => node.stop("SIGKILL")));
    rmSync(nodes[0].flags[nodes[0].flags.indexOf("--data-dir") + 1], { recursive: true });
    await Promise.all(nodes.map((node) => node.start()));
    await start(nodes);
    for (const node of nodes) await harness.assertNoWorker(node);
    await start(nodes, undefined, { serveClients: true });
    await connect(nodes[0]);
  });

  test("gets clients once it has middleware or handlers of any kind", async () => {
    for (const add of [
      (io) => io.use((_socket, proceed) => proceed()),
      (io) => io.engine.use((_request, _response, proceed) => proceed()),
      (io) => io.of(/^\/team-/).on("connection", () => {}),
      (io) => io.of((_name, auth, decide) => decide(null, auth.token === "secret")),
    ]) {
      const { io, starling } = await start(nodes);
      await harness.assertNoWorker(nodes[0]);
      add(io);
      const client = harness.client(nodes[0], { reconnection: true });
      await next(client, "connect");
      client.disconnect();
      await starling.close({ window: 0 });
    }
  });
});

describe("a server that is added beside another", () => {
  const nodes = harness.sharedNodes(1);

  test("gets a client that connects directly after useStarling, and runs the middleware added by then", async () => {
    await start(nodes, named("first"));
    assert.equal(await whoServes(nodes[0]), "first");
    for (const n of range(8)) {
      const { io } = await start(nodes, named(n));
      let checked = 0;
      io.use((_socket, proceed) => {
        checked++;
        proceed();
      });
      assert.deepEqual([await whoServes(nodes[0]), checked], [n, 1]);
    }
  });
});

describe("a server on another path", () => {
  const nodes = harness.sharedNodes(1);

  test("is served alone, and gives way to one with the nodes' path for good", async () => {
    const at = (path) => start(nodes, named(path), { server: { path } });
    const staff = await at("/staff/");
    const job = await start(nodes);
    await at("/staff");
    assert.match(await whoServes(nodes[0]), /staff/);
    await assert.rejects(at("/third"), { code: "link_refused", message: /"\/third".*"\/staff"/ });
    const customers = await at("/socket.io");
    await eventually(() => staff.warnings.some(({ message }) => message.includes("cluster of its own")));
    for (const node of Array(4).fill(nodes[0])) assert.equal(await whoServes(node), "/socket.io");
    await customers.starling.close({ window: 0 });
    await assert.rejects(at("/staff"), { code: "link_refused" });
    assert.equal(job.starling.nodes.length, 1);
  });
});

// A handshake that moved between workers would run the middleware twice, and spend a one-time ticket.
describe("a worker that is still starting", () => {
  const nodes = harness.sharedNodes(1);
  const waiting = () => nodes[0].metric("starling_worker_handshakes_waiting");

  test("leaves a handshake at the node, for the first worker that is ready", async () => {
    await start(nodes, named("slow"), { ready: new Promise(() => {}) });
    const served = whoServes(nodes[0]);
    await eventually(async () => (await waiting()) === 1);
    await start(nodes, named("fast"));
    assert.equal(await served, "fast");
  });

  test("gets a handshake that would otherwise be refused, and keeps it", async () => {
    let open;
    await start(nodes, named("slow"), { ready: new Promise((resolve) => (open = resolve)) });
    const client = harness.client(nodes[0]);
    await eventually(async () => (await waiting()) === 1);
    await eventually(async () => (await waiting()) === 0);
    await harness.readyOnAllNodes(await start(nodes, named("fast")));
    open();
    assert.equal(await client.timeout(20_000).emitWithAck("who"), "slow");
  });
});
