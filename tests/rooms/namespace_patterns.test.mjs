// One namespace per tenant from a `*` pattern: separate rooms on all nodes, and a bound on how many are in use.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { after, afterEach, before, describe, test } from "node:test";
import { io } from "socket.io-client";
import { closeAll, closeLater, connect, gets, join, publish, received } from "../support/client.mjs";
import { startCluster } from "../support/cluster.mjs";
import { saved } from "../support/scratch.mjs";
import { until } from "../support/wait.mjs";

describe("namespaces that match a pattern", () => {
  const key = randomBytes(32).toString("hex");
  let cluster;

  before(async () => {
    const file = saved(`
      auth.anonymous = true
      admin = {ui = true, keys = [{role = "admin", key_file = "${saved(key)}"}]}
      namespace = [
        {name = "/tenant-*", allow_join = "anonymous", allow_publish = "member"},
        {name = "/few-*", max_names = 2},
      ]`);
    cluster = await startCluster(2, ["--config", file, "--shards", "2"], {}, undefined, undefined, key);
  });
  afterEach(closeAll);
  after(() => cluster?.stop());

  test("each has its own rooms, for clients and for the HTTP API", async () => {
    const [first, second] = cluster.nodes;
    const sockets = await Promise.all([[first, "/tenant-1"], [second, "/tenant-1"], [second, "/tenant-2"]].map(([node, name]) => connect(node.url, {}, name)));
    const [, colleague, stranger] = sockets.map((socket) => received(socket, "note"));
    await Promise.all(sockets.map((socket) => join(socket, "lobby")));
    await publish(sockets[0], "lobby", "note", ["for 1"]);
    const post = (namespace) => first.ask("/api/publish", JSON.stringify({ namespace, room: "lobby", event: "note", args: ["for 2"] }));
    assert.deepEqual([(await post("/tenant-2")).status, (await post("/other")).status], [200, 404]);
    await Promise.all([gets(colleague, 1), gets(stranger, 1)]);
    assert.deepEqual([colleague, stranger], [["for 1"], ["for 2"]]);
    await assert.rejects(connect(first.url, {}, "/other"), /Invalid namespace/);
  });

  test("max_names bounds them, also after a reload, until the last client of one leaves", async () => {
    const [node] = cluster.nodes;
    const [one] = await Promise.all(["/few-1", "/few-2", "/few-2"].map((name) => connect(node.url, {}, name)));
    node.child.kill("SIGHUP");
    await until(() => node.log.some((line) => line.includes("the configuration was read again")), 8_000, () => "the reload");
    await assert.rejects(connect(node.url, {}, "/few-3"), /max_names/);
    await connect(node.url, {}, "/tenant-3");
    one.io.engine.close();
    await until(() => connect(node.url, {}, "/few-3").catch(() => false), 8_000, () => "the place of /few-1");
  });

  test("the Admin UI lists their sockets", async () => {
    const [node] = cluster.nodes;
    const { id } = await connect(node.url, {}, "/tenant-7");
    const ui = closeLater(io(`${node.url}/admin`, { forceNew: true, auth: { username: "operator", password: key } }));
    const listings = received(ui, "all_sockets");
    await until(() => listings.length > 0, 8_000, () => "the list of sockets");
    assert.equal(listings[0].find((socket) => socket.id === id)?.nsp, "/tenant-7");
  });
});
