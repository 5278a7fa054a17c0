// What keeps a node from starting where it could not be what its configuration says, and that it says what to change.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join as path } from "node:path";
import { after, before, describe, test } from "node:test";
import { freePorts, startCluster, starling } from "../support/cluster.mjs";

const [EXIT_FAILED, EXIT_BAD_CONFIG] = [1, 78];

describe("a node that cannot be what it should", () => {
  const folder = mkdtempSync(path(tmpdir(), "starling-preflight-"));
  const config = path(folder, "starling.toml");
  let ports;

  before(async () => ([ports] = await freePorts(1)));
  after(() => rmSync(folder, { recursive: true, force: true }));

  /** Starts a node that should not; `shell` comes before it. */
  function start(text, shell = "true") {
    writeFileSync(config, `auth.anonymous = true\n${text}\n[[namespace]]\nname = "/"\n`);
    const at = (port) => `127.0.0.1:${port}`;
    const all = ["serve", "--config", config, "--listen", at(ports.client), "--admin-listen", at(ports.admin), "--mesh-listen", at(ports.mesh)];
    const command = [starling(), ...all, "--data-dir", path(folder, "data")];
    const { status, stderr } = spawnSync("sh", ["-c", `${shell} && exec "$@"`, "sh", ...command], { encoding: "utf8", timeout: 20_000 });
    return { status, stderr, said: stderr.trimEnd().split("\n").at(-1) };
  }

  test("is told when its stop would not fit into the time until it is killed", () => {
    const { status, said } = start('[drain]\nwindow = "60s"\ngrace = "60s"');
    assert.equal(status, EXIT_BAD_CONFIG);
    assert.match(said, /"drain\.grace" is "1m", and a stop may take "1m 40s".*raise the time until the kill, or lower drain\.window/);
  });

  test("is told when more connections are wanted than files may be open", () => {
    const { status, said } = start("limits.connections = 5000", "ulimit -n 1000");
    assert.equal(status, EXIT_FAILED);
    assert.match(said, /limits\.connections is 5000, and 1000 files may be open.*raise the limit.*or lower limits\.connections/);
  });

  test("ends its output with a reason that fits into a Kubernetes termination message", () => {
    const unknown = Array.from({ length: 200 }, (_, n) => `limits.unknown_${n} = 1`).join("\n");
    const verbose = 'log.format = "json"\nlog.filter = "trace"';
    for (const [text, exit, reason] of [
      [unknown, EXIT_BAD_CONFIG, /^error: the configuration has 200 errors.*unknown_0\b.*starling\.toml:2:/],
      [`${"k".repeat(5000)} = 1`, EXIT_BAD_CONFIG, /^error\[C014\]: .*starling\.toml:2:1/],
      ["limits = [", EXIT_BAD_CONFIG, /^error\[C011\]: /],
      [`${verbose}\nlimits.connections = 5000`, EXIT_FAILED, /^error: limits\.connections is 5000/],
    ]) {
      const { status, stderr } = start(text, "ulimit -n 1000");
      // The kubelet keeps the last 80 lines, and of those the last 2,048 bytes.
      const kept = Buffer.from(stderr.split("\n").slice(-81).join("\n")).subarray(-2048).toString();
      assert.equal(status, exit, kept);
      assert.match(kept.trimEnd().split("\n").at(-1), reason);
    }
  });

  test("is told when its volume is another node's", async () => {
    const cluster = await startCluster(2);
    await cluster.nodes[0].stop();
    const [, other] = cluster.nodes;
    const data = (node) => node.flags[node.flags.indexOf("--data-dir") + 1];
    const swapped = other.flags.with(other.flags.indexOf("--data-dir") + 1, data(cluster.nodes[0]));
    await other.stop();
    const { status, stderr } = spawnSync(starling(), ["serve", ...swapped], { encoding: "utf8", timeout: 20_000 });
    assert.equal(status, EXIT_FAILED);
    assert.match(stderr, /belongs to node 0 \(gw-0\), and this is node 1 \(gw-1\): give each node a volume of its own/);
    const doctor = spawnSync(starling(), ["doctor", "--json", ...swapped], { encoding: "utf8", timeout: 20_000 });
    const { findings } = JSON.parse(doctor.stdout);
    const found = findings.filter(({ about, state }) => about === "data directory" && state === "fail");
    assert.match(found[0]?.found ?? "", /belongs to node 0/);
    await cluster.stop();
  });
});
