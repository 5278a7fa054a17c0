// A `starling.toml` in the working directory is read only with --config; every command that would use it warns.

import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { starling } from "../support/cluster.mjs";
import { folder as cwd, saved } from "../support/scratch.mjs";

const WARNING = /warning\[C031\]: \.\/starling\.toml was not read/;
saved('[[namespace]]\nname = "/"\n', "starling.toml");

const run = (...words) => spawnSync(starling(), words, { cwd, encoding: "utf8" });

test("config check, config show and doctor warn, unless the file is named", () => {
  for (const words of [["config", "check"], ["config", "show"], ["doctor"]]) {
    const [unnamed, named] = [run(...words), run(...words, "--config", "starling.toml")];
    assert.match(unnamed.stdout + unnamed.stderr, WARNING);
    assert.doesNotMatch(named.stdout + named.stderr, WARNING);
  }
  const { good, problems } = JSON.parse(run("config", "check", "--json").stdout);
  assert.deepEqual([good, problems.map(({ code }) => code)], [true, ["C031"]]);
});

test("the warning also explains errors that the file would have prevented", () => {
  const { status, stderr } = run("config", "check", "--listen", "0.0.0.0:3000");
  assert.equal(status, 78);
  assert.match(stderr, WARNING);
});

test("serve refuses STARLING_CLUSTER, because it would not join that cluster", () => {
  const options = { cwd, encoding: "utf8", env: { ...process.env, STARLING_CLUSTER: "127.0.0.1" }, timeout: 30_000 };
  const { status, stderr } = spawnSync(starling(), ["--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0"], options);
  assert.equal(status, 78);
  assert.match(stderr, /STARLING_CLUSTER.*cluster\.seeds/);
});

test("serve warns first", async () => {
  const child = spawn(starling(), ["--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0"], { cwd });
  const [line] = await once(createInterface(child.stderr), "line");
  child.kill("SIGKILL");
  await once(child, "exit");
  assert.match(line, WARNING);
});
