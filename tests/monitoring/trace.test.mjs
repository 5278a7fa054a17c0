// The trace with built-in rooms: every kind of client, the keys, and what must stay secret.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { randomUUID } from "node:crypto";
import { after, before, test } from "node:test";
import { promisify } from "node:util";
import { closeAll, connect, done, freshRoom, join, MODES, PARSERS, publish } from "../support/client.mjs";
import { startCluster, starling } from "../support/cluster.mjs";
import { clusterFor, discard } from "../support/configured.mjs";
import { closeOld, connectOld, doneOld } from "../support/old_client.mjs";
import { saved } from "../support/scratch.mjs";
import { follow, has, traced } from "../support/trace.mjs";
import { until } from "../support/wait.mjs";

const [READER, ADMIN] = [randomUUID(), randomUUID()];
const KEY = ["--key-file", saved(ADMIN)];
let cluster, node;

before(async () => {
  const config = saved(`
    admin.keys = [{ key_file = "${saved(READER)}", role = "read" }, { key_file = "${KEY[1]}", role = "admin" }]
    compression.enabled = true
    namespace = [{ name = "/", allow_join = "anonymous", allow_publish = "anonymous" }]
    socketio.allow_eio3 = true`);
  cluster = await startCluster(1, ["--config", config], {}, undefined, undefined, READER);
  [node] = cluster.nodes;
});
after(() => Promise.all([closeAll(), closeOld(), discard(cluster)]));

test("a live trace shows the events of every transport and parser, with payloads only on request", async (t) => {
  const [plain, full] = await Promise.all([[], ["--payloads"]].map((more) => follow(t, node, ...KEY, "--address", "127.0.0.1", ...more)));
  const clients = [];
  for (const mode of Object.values(MODES)) {
    for (const parser of Object.values(PARSERS)) clients.push([await connect(node.url, { ...mode, ...parser, auth: { key: "s3cret" } }), done]);
    clients.push([await connectOld(node.url, mode), doneOld]);
  }
  for (const [client, request] of clients) {
    const room = freshRoom();
    await request(client, "room:join", { room });
    await request(client, "room:publish", { room, event: room, args: ["private".repeat(1000), Buffer.alloc(3)], echo: true });
    await request(client, "room:leave", { room });
    const { connection } = await plain.shows({ kind: "leave", text: room });
    await plain.shows({ connection, kind: "received", event: "room:publish" });
    await plain.shows({ connection, kind: "written", event: room });
    assert.match((await full.shows({ connection, kind: "written", event: room })).payload, /private/);
    assert.equal(plain.entries.filter(has({ event: room })).length, 1);
  }
  const past = await traced(node, {}, { kind: "upgrade" });
  assert.doesNotMatch(JSON.stringify([past, plain.entries]), /private/);
  const secrets = ["s3cret", ...clients.map(([client]) => client.io.engine.id)];
  for (const secret of secrets) assert.ok(!JSON.stringify([past, full.entries]).includes(secret));
});

test("the keys apply, and a wrong parameter is named", async () => {
  assert.equal((await node.ask("/api/trace", undefined, "")).status, 401);
  assert.equal((await node.ask("/api/trace/follow?payloads=true")).status, 403);
  for (const query of ["since=soon", "until=later", "around=25:00", "since=1m&until=2m", "limit=0", "kind=closed", "address=nowhere", "connection=xyz"]) {
    const response = await node.ask(`/api/trace?${query}`);
    assert.equal(response.status, 400);
    assert.match((await response.json()).message, new RegExp(query.split("=")[0]));
  }
});

test("a client's text cannot control the terminal", async () => {
  await assert.rejects(connect(node.url, {}, "/\u202eabc"));
  const { stdout } = await promisify(execFile)(starling(), ["trace", "--admin", node.admin, ...KEY]);
  assert.ok(stdout.includes("\\u202eabc") && !stdout.includes("\u202e"), stdout);
});

test("the most detailed log has no credentials, payloads or session ids", async (t) => {
  const [node] = (await clusterFor(t, 1, { STARLING_LOG__FILTER: "trace,tungstenite::protocol=trace" })).nodes;
  let log = "";
  node.child.stderr.on("data", (text) => (log += text));
  for (const mode of Object.values(MODES)) {
    const client = await connect(node.url, { ...mode, auth: { key: "s3cret" }, extraHeaders: { cookie: "a=s3cret" } });
    const [id, sid] = [client.id, client.io.engine.id];
    await join(client, "room");
    await publish(client, "room", "event", ["s3cret"]);
    client.disconnect();
    await until(() => log.split(id).length > 2, 20_000, () => log);
    for (const secret of ["s3cret", Buffer.from("s3cret").toString("hex"), sid]) assert.ok(!log.includes(secret), secret);
  }
});
