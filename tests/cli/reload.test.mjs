// The configuration of a node that runs: changed by SIGHUP and as Kubernetes changes a mounted ConfigMap, seen by clients that
// stay connected. That keys and certificates in files of their own are taken over is told by auth, api and tls.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { mkdirSync, mkdtempSync, renameSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join as path } from "node:path";
import { after, before, describe, test } from "node:test";
import { ask, closeAll, connect, done, freshRoom, join, publish, refused } from "../support/client.mjs";
import { startCluster } from "../support/cluster.mjs";
import { pause, until } from "../support/wait.mjs";

const TAKEN_MS = 8_000;
const folder = mkdtempSync(path(tmpdir(), "starling-reload-"));
const keys = ["one", "two"].map((name) => {
  const [file, key] = [path(folder, name), randomBytes(32).toString("hex")];
  writeFileSync(file, key, { mode: 0o600 });
  return { file, key };
});

/** A whole file, of which each test changes what it is about. */
const file = ({ top = "", limits = "", publishers = "member", more = "", admin = [keys[0]] } = {}) => `
auth.anonymous = true
${top}
[limits]
${limits}
${admin.map(({ file }) => `[[admin.keys]]\nrole = "admin"\nkey_file = "${file}"`).join("\n")}
[[namespace]]
name = "/"
allow_join = "anonymous"
allow_publish = "${publishers}"
allow_history = "member"
${more}
`;

describe("a configuration that changes while clients are connected", () => {
  const config = path(folder, "starling.toml");
  let cluster, node, client;

  before(async () => {
    writeFileSync(config, file());
    cluster = await startCluster(1, ["--config", config], {}, undefined, undefined, keys[0].key);
    [node] = cluster.nodes;
    client = await connect(node.url);
  });
  after(async () => {
    closeAll();
    await cluster?.stop();
  });

  /** Writes the file, asks the node to read it, and resolves to the line of the log that says what came of it. */
  async function reload(text, result = "replaced") {
    const count = () => node.metric("starling_config_reloads_total", { result });
    const [before, lines] = [await count(), new Set(node.log)];
    writeFileSync(config, text);
    node.child.kill("SIGHUP");
    await until(async () => (await count()) > before, TAKEN_MS, () => `a configuration that is ${result}\n${node.log.join("\n")}`);
    assert.equal(await node.metric("starling_config_last_reload_successful"), result === "replaced" ? 1 : 0);
    const age = Date.now() / 1000 - (await node.metric("starling_config_last_reload_timestamp_seconds"));
    assert.ok(age > -1 && age < 10, `read ${age} s ago`);
    const said = () => node.log.find((line) => !lines.has(line) && line.includes("why=\"SIGHUP\""));
    await until(said, TAKEN_MS, () => "a line in the log");
    return said();
  }

  test("rules of rooms count for who is in them already", async () => {
    const room = freshRoom();
    await join(client, room);
    await publish(client, room, "m", [1]);
    assert.match(await reload(file({ publishers: "nobody" })), /changed=namespace\["\/"\]\.allow_publish = "nobody" needs_restart=nothing/);
    await refused(client, "room:publish", { room, event: "m", args: [2] }, "forbidden");
    await reload(file());
    await publish(client, room, "m", [3]);
    const { items } = await done(client, "room:history", { room });
    assert.deepEqual(items.map(({ args }) => args[0]), [1, 3]);
  });

  test("limits count for connections that are open, and for those that come", async () => {
    const room = freshRoom();
    await join(client, room);
    const burst = () => Promise.all(Array.from({ length: 8 }, () => ask(client, "room:publish", { room, event: "m", args: [] })));
    assert.ok((await burst()).every(({ ok }) => ok));
    await reload(file({ limits: "messages_per_second = 2\nconnections = 1" }));
    // A thread that has nothing to do looks once a second.
    await pause(2_000);
    const start = performance.now();
    assert.ok((await burst()).every(({ ok }) => ok));
    assert.ok(performance.now() - start > 1_900, "the burst was not delayed");
    await assert.rejects(connect(node.url));
    await reload(file());
    await connect(node.url);
    await pause(1_100);
    assert.ok((await burst()).every(({ ok }) => ok));
  });

  test("origins are allowed and no longer allowed", async () => {
    const page = () => connect(node.url, { transports: ["websocket"], extraHeaders: { origin: "https://app.example" } });
    await assert.rejects(page());
    await reload(file({ top: 'server.allowed_origins = ["https://app.example"]' }));
    const open = await page();
    await reload(file());
    await assert.rejects(page());
    await join(open, freshRoom());
  });

  test("namespaces come, and go only with the next start", async () => {
    const chat = () => connect(node.url, {}, "/chat");
    await assert.rejects(chat());
    await reload(file({ more: '[[namespace]]\nname = "/chat"\nallow_join = "anonymous"' }));
    await join(await chat(), freshRoom());
    assert.match(await reload(file()), /changed=nothing needs_restart=namespace\["\/chat"\] is gone/);
    await chat();
  });

  test("keys of the HTTP API come and go", async () => {
    const status = async ({ key }) => (await node.ask("/api/cluster", undefined, key)).status;
    assert.equal(await status(keys[1]), 401);
    const line = await reload(file({ admin: keys }));
    assert.ok(!keys.some(({ key }) => line.includes(key)), line);
    assert.deepEqual([await status(keys[0]), await status(keys[1])], [200, 200]);
    await reload(file({ admin: [keys[1]] }));
    assert.deepEqual([await status(keys[0]), await status(keys[1])], [401, 200]);
    await reload(file());
  });

  test("the log says more, and less again", async () => {
    const debug = () => node.log.some((line) => line.includes("DEBUG"));
    assert.ok(!debug());
    await reload(file({ top: 'log.filter = "debug"' }));
    await until(async () => (await fetch(node.url, { headers: { "x-bad": "\x01" } }).catch(() => {}), (await connect(node.url)).disconnect(), debug()), TAKEN_MS, () => "a line at debug");
    await reload(file());
  });

  test("what needs a restart is named and leaves the rest as good", async () => {
    const line = await reload(file({ top: 'server.shards = 7\nlog.filter = "info,mesh=warn"' }));
    assert.match(line, /changed=log\.filter = "info,mesh=warn" needs_restart=server\.shards = 7/);
    await reload(file());
  });

  test("a broken file changes nothing and is told by its place", async () => {
    const room = freshRoom();
    await join(client, room);
    for (const [broken, says] of [
      [file({ publishers: "nobody", limits: "conections = 1" }), /unknown key "limits\.conections" at \S*starling\.toml:5:1 \(did you mean/],
      [file({ publishers: "nobody" }).slice(0, -25), /not TOML|allow_/],
      [file({ publishers: "nobody", admin: [{ file: path(folder, "none") }] }), /admin\.keys\[0\].*cannot read/],
    ]) {
      assert.match(await reload(broken, "refused"), says);
      await publish(client, room, "m", []);
    }
    await reload(file());
  });
});

describe("a mounted ConfigMap", () => {
  let cluster;
  after(async () => {
    closeAll();
    await cluster?.stop();
    rmSync(folder, { recursive: true, force: true });
  });

  test("is taken over when its link is swapped, and an edit in place is not", async () => {
    const mount = path(folder, "mount");
    const version = (name, text) => {
      mkdirSync(path(mount, name), { recursive: true });
      writeFileSync(path(mount, name, "starling.toml"), text);
      symlinkSync(name, path(mount, "..new"));
      renameSync(path(mount, "..new"), path(mount, "..data"));
    };
    version("..1", file());
    symlinkSync("..data/starling.toml", path(mount, "starling.toml"));
    cluster = await startCluster(1, ["--config", path(mount, "starling.toml")], {}, undefined, undefined, keys[0].key);
    const [node] = cluster.nodes;
    const [client, room] = [await connect(node.url), freshRoom()];
    await join(client, room);
    const count = () => node.metric("starling_config_reloads_total");
    writeFileSync(path(mount, "..1", "starling.toml"), "half a fi");
    await new Promise((passed) => setTimeout(passed, 3_000));
    assert.equal(await count(), 0);
    version("..2", file({ publishers: "nobody" }));
    await until(async () => (await count()) === 1, TAKEN_MS, () => `another ConfigMap\n${node.log.join("\n")}`);
    await refused(client, "room:publish", { room, event: "m", args: [] }, "forbidden");
  });
});
