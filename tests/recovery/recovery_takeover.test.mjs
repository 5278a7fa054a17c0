// Which anonymous client may take over a recoverable session of the built-in rooms.

import assert from "node:assert/strict";
import { readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { closeAll } from "../support/client.mjs";
import { startCluster } from "../support/cluster.mjs";
import { Guest, whyAnew } from "../support/returning.mjs";
import { saved } from "../support/scratch.mjs";
import { until } from "../support/wait.mjs";

const SETTINGS = `
auth.anonymous = true
drain.window = "100ms"
socketio.recovery_ignored_cookies = ["visit_*"]

[[namespace]]
name = "/"
recovery = true
`;

let cluster;
before(async () => (cluster = await startCluster(1, ["--config", saved(SETTINGS)])));
after(async () => {
  closeAll();
  await cluster?.stop();
});

const connect = async (auth, cookie = "") => {
  const options = { auth: { recovery: true, ...auth }, extraHeaders: { cookie }, reconnection: false };
  return (await Guest.at(cluster.nodes[0].url, options)).socket;
};

test("a connected session goes only to equal credentials", async () => {
  const ann = await connect({ name: "ann" }, "visit_count=1");
  const [id, pid] = [ann.id, ann._pid];
  for (const other of [await connect({ name: "bob", pid }), await connect({ name: "ann", pid }, "_ga=1")])
    assert.equal(await whyAnew(cluster.nodes, other.id), "other_user");
  assert.ok(ann.connected);
  assert.equal((await connect({ name: "ann", pid }, "visit_count=2")).id, id);
});

test("a session that has lost its connection is restored for other credentials, as in socket.io", async () => {
  const sockets = () => cluster.nodes[0].metric("starling_recoverable_sockets");
  const before = await sockets();
  const ann = await connect({ token: "first" });
  const id = ann.id;
  await until(async () => (await sockets()) === before + 1, 10_000, () => "the socket to be counted");
  ann.io.engine.close();
  await until(async () => (await sockets()) === before, 10_000, () => "the socket to end");
  assert.equal((await connect({ token: "refreshed", pid: ann._pid })).id, id);
});

test("the store has no private id", async () => {
  const { id, _pid: pid } = await connect({});
  const files = () => readdirSync(cluster.folder, { recursive: true }).map((name) => join(cluster.folder, name));
  const has = (text) => files().some((file) => statSync(file).isFile() && readFileSync(file).includes(text));
  await until(() => has(id), 10_000, () => "the session's record on disk");
  assert.ok(!has(pid));
});
