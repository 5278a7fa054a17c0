// Everything a scenario can ask for, against a real node: the node itself must have seen what the generator says it did.

import assert from "node:assert/strict";
import { createServer } from "node:http";
import { once } from "node:events";
import { after, before, describe, test } from "node:test";
import { Server } from "socket.io";
import { PARSERS, connect, gets, join, received } from "../support/client.mjs";
import { freePorts } from "../support/cluster.mjs";
import { loadtest } from "../support/loadtest.mjs";
import { onClusters } from "../support/suite.mjs";
import { until } from "../support/wait.mjs";

const run = (nodes, preset, ...args) => {
  const admins = nodes.flatMap(({ admin }) => ["--admin", admin]);
  return loadtest(`run ${preset}`, nodes.map(({ url }) => url), [...admins, ...args]);
};

onClusters([1], "the load generator's scenarios", (nodes) => {
  const metric = (name, labels) => nodes()[0].metric(name, labels);
  const opened = (transport) => metric("starling_connections_opened_total", { transport });

  test("members take the transports of the mix, and some change from polling to WebSocket", async () => {
    const before = { websocket: await opened("websocket"), polling: await opened("polling") };
    const upgrades = await metric("starling_upgrades_total");
    const report = await run(nodes(), "broadcast", "--members", "40", "--transport", "websocket:2,upgrade:1,polling:1", "--duration", "1s");
    assert.equal(report.steps[0].present, 40);
    const polling = (await opened("polling")) - before.polling;
    assert.ok(Math.abs(polling - 20) <= 3, `${polling} of 40 began with polling`);
    const changed = (await metric("starling_upgrades_total")) - upgrades;
    assert.ok(Math.abs(changed - 10) <= 2, `${changed} of 40 changed`);
    // The publisher is one more.
    assert.equal((await opened("websocket")) - before.websocket, 41 - polling);
  });

  test("rooms are as unlike as they are asked to be", async () => {
    const running = run(nodes(), "rooms", "--room", "zipf", "--rooms", "10", "--zipf", "1", "--members", "290", "--duration", "4s");
    let sizes;
    await until(async () => {
      const { rooms } = await (await nodes()[0].ask("/api/rooms?limit=100")).json();
      sizes = new Map(rooms.filter(({ room }) => room.startsWith("zipf-")).map(({ room, sockets }) => [room, sockets]));
      return [...sizes.values()].reduce((sum, size) => sum + size, 0) === 290;
    }, 20_000, () => `290 members in ${JSON.stringify([...(sizes ?? [])])}`);
    // With 1 + 1/2 + … + 1/10 = 2.93 the first of 290 has 99.
    const of = (rank) => sizes.get(`zipf-${rank - 1}`);
    for (const [rank, size] of [[1, 99], [2, 49], [5, 20], [10, 10]]) {
      assert.ok(Math.abs(of(rank) - size) <= 3, `room ${rank} has ${of(rank)} members, not ${size}`);
    }
    await running;
  });

  test("members come and go as long as they stay on average, and nobody else notices", async () => {
    const before = await opened("websocket");
    const { steps: [step] } = await run(nodes(), "churn", "--members", "60", "--rooms", "3", "--churn", "2s", "--duration", "4s");
    // 60 members for 4 seconds, 2 seconds each.
    assert.ok(step.left > 70 && step.left < 170, `${step.left} left`);
    assert.equal((await opened("websocket")) - before, 60 + 3 + step.left);
    assert.deepEqual([step.lost, step.duplicated, step.disconnects, step.away], [0, 0, 0, 0]);
  });

  test("a storm cuts its share off, and they come back with the pauses of the official client", async () => {
    const { steps: [step] } = await run(nodes(), "storm", "--members", "60", "--rooms", "3", "--storm", "50%@1s", "--duration", "8s");
    assert.ok(step.struck > 15 && step.struck < 45, `${step.struck} of 60 were cut off`);
    // They have their sessions back, so they are owed everything, as if they had never been away.
    assert.deepEqual([step.returned, step.recovered, step.away], [step.struck, step.struck, 0]);
    assert.deepEqual([step.stayed, step.lost, step.duplicated, step.reordered, step.orders], [60, 0, 0, 0, 1]);
    const { p50_ms, max_ms } = step.latency.reconnect;
    assert.ok(p50_ms > 700 && p50_ms < 2_500 && max_ms > 1_000, `back after ${p50_ms} ms, at most ${max_ms}`);
  });

  test("slow readers are cut off by the node and cost the others nothing", async () => {
    // 5.6 MB in all: the node closes a connection whose backlog exceeds 4.25 MiB.
    const load = ["--members", "8", "--slow", "30%@1KiB", "--payload", "40000", "--rate", "20", "--duration", "7s"];
    const { steps: [step], server_metrics: told } = await run(nodes(), "slow", ...load);
    assert.ok(step.slow.members >= 1 && step.slow.members <= 4, `${step.slow.members} of 8 read slowly`);
    assert.ok(told.starling_slow_consumers_closed_total >= step.slow.members, "the node noticed nothing");
    assert.deepEqual([step.stayed, step.lost, step.disconnects], [8 - step.slow.members, 0, 0]);
    assert.equal(step.delivered, step.sent * step.stayed);
  });

  test("whoever joins gets as much history as it asks for, also while others publish", async () => {
    const load = ["--room", "past", "--rooms", "1", "--members", "20", "--rate", "50", "--churn", "1s", "--duration", "2s"];
    const first = await run(nodes(), "history", ...load, "--history", "7");
    assert.deepEqual(first.steps[0].history, [0, 0], "nothing was said before");
    const second = await run(nodes(), "history", ...load, "--history", "7");
    assert.deepEqual(second.steps[0].history, [7, 7]);
    assert.ok(second.steps[0].latency.join.count > 30, "no joins during the measurement");
  });

  test("members that want presence are told who comes and goes", async () => {
    const { steps: [step] } = await run(nodes(), "presence", "--members", "20", "--rooms", "2", "--churn", "2s", "--duration", "2s");
    // Ten in each room: whoever goes is missed by the nine others, and whoever comes is seen by them.
    assert.ok(step.notices >= step.left * 9, `${step.notices} notices of ${step.left} that left`);
    assert.equal(step.foreign, 0);
  });

  test("payloads may be bytes, over every transport", async () => {
    const witness = await connect(nodes()[0].url);
    const seen = received(witness, "m");
    await join(witness, "bytes");
    const load = ["--binary", "--room", "bytes", "--members", "12", "--payload", "500", "--duration", "1s"];
    const { steps: [step] } = await run(nodes(), "broadcast", ...load, "--transport", "websocket:1,upgrade:1,polling:1");
    assert.deepEqual([step.delivered, step.lost, step.foreign], [step.sent * 12, 0, 0]);
    await gets(seen, step.sent);
    assert.ok(seen.every((payload) => Buffer.isBuffer(payload) && payload.length === 500), "not 500 bytes each");
    witness.disconnect();
  });

  test("who says nothing is only counted, and the node's own figures are in the report", async () => {
    const report = await run(nodes(), "idle", "--members", "200", "--rooms", "5", "--duration", "3s");
    assert.deepEqual([report.steps[0].sent, report.steps[0].stayed], [0, 200]);
    assert.deepEqual(report.timeline.nodes, [new URL(nodes()[0].admin).host]);
    const last = report.timeline.seconds.at(-1).nodes[0];
    assert.equal(last.connections, 205);
    assert.ok(last.up && last.rss_bytes > 1e6 && last.cores !== null, JSON.stringify(last));
  });

  test("clients may have the msgpack parser, over every transport, with bytes, and when they come back", async () => {
    const witness = await connect(nodes()[0].url);
    const seen = received(witness, "m");
    await join(witness, "packed");
    const load = ["--msgpack", "--room", "packed", "--rooms", "1", "--members", "12", "--transport", "websocket:1,upgrade:1,polling:1"];
    const { steps: [step] } = await run(nodes(), "broadcast", ...load, "--binary", "--duration", "1s");
    assert.deepEqual([step.delivered, step.lost, step.foreign], [step.sent * 12, 0, 0]);
    await gets(seen, step.sent);
    witness.disconnect();
    const { steps: [storm] } = await run(nodes(), "storm", ...load, "--rate", "50", "--storm", "100%@1s", "--reconnect", "at-once", "--duration", "3s");
    assert.deepEqual([storm.struck, storm.recovered, storm.lost, storm.duplicated], [12, 12, 0, 0]);
  });

  test("Prometheus is told what the run sees while it goes on", async () => {
    const [{ admin: port }] = await freePorts(1);
    const running = run(nodes(), "broadcast", "--members", "25", "--duration", "3s", "--prometheus", `127.0.0.1:${port}`);
    let told;
    await until(async () => {
      told = await fetch(`http://127.0.0.1:${port}/metrics`).then((answer) => answer.text(), () => "");
      return told.includes("\nloadtest_members 25.0\n") && /^loadtest_deliver_p99_seconds 0\.\d+$/m.test(told);
    }, 20_000, () => `25 members and their latency in ${told}`);
    await running;
  });
});

onClusters([3], "the load generator's view of servers", (nodes) => {
  test("every node has its figures, and one that stops is in the list of what happened", async () => {
    const running = run(nodes(), "broadcast", "--members", "30", "--publishers", "3", "--duration", "8s",
      "--settle", "2s", "--expect", "disconnects<1000", "--expect", "lost<1000000", "--expect", "refused<1000", "--expect", "orders<1000", "--expect", "reordered<1000");
    await new Promise((done) => setTimeout(done, 3_000));
    const delivered = () => Promise.all(nodes().map((node) => node.metric("starling_deliveries_total")));
    await until(async () => (await delivered()).every((count) => count > 0), 20_000, () => "the measurement to begin");
    await nodes()[2].stop("SIGKILL");
    const { timeline, steps: [step] } = await running;
    assert.equal(timeline.nodes.length, 3);
    const said = timeline.marks.filter(({ kind }) => kind === "server").map(({ text }) => text);
    assert.deepEqual(said, [`${new URL(nodes()[2].admin).host} does not answer`]);
    assert.ok(step.disconnects >= 10, `${step.disconnects} connections broke`);
    assert.ok(step.latency.local.count > 0 && step.latency.remote.count > 0);
  });
});

for (const [parser, options] of Object.entries(PARSERS)) describe(`other servers, with ${parser}`, () => {
  let http, url;
  before(async () => {
    http = createServer();
    new Server(http, options).on("connection", (socket) => {
      socket.on("join", (room, done) => {
        socket.join(room);
        done();
      });
      socket.on("publish", (room, text) => socket.nsp.to(room).emit("m", text));
    });
    http.listen(0, "127.0.0.1");
    await once(http, "listening");
    url = `http://127.0.0.1:${http.address().port}`;
  });
  after(() => http.closeAllConnections() ?? http.close());

  test("the npm server of Socket.IO is driven and judged like ours, over every transport", async () => {
    const mix = ["--transport", "websocket:1,upgrade:1,polling:1", "--dialect", "emit:join,publish", `--msgpack=${parser === "msgpack"}`];
    const load = ["--members", "30", "--rooms", "3", "--rate", "30", "--duration", "2s", "--server-pid", String(process.pid)];
    const { steps: [step], timeline } = await loadtest("run rooms", [url], [...mix, ...load]);
    assert.deepEqual([step.present, step.stayed, step.lost, step.duplicated], [30, 30, 0, 0]);
    assert.equal(step.delivered, step.sent * 10);
    assert.ok(step.server.cpu_seconds > 0 && timeline.seconds.at(-1).nodes[0].rss_bytes > 1e6);
  });
});
