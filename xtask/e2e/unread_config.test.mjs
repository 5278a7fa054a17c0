// A `starling.toml` in the working directory is read only with --config; every command that would use it warns.

import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { after, test } from "node:test";
import { starling } from "./lib/cluster.mjs";

const WARNING = /warning\[C031\]: \.\/starling\.toml was not read/;
const cwd = mkdtempSync(join(tmpdir(), "starling-unread-"));
writeFileSync(join(cwd, "starling.toml"), '[[namespace]]\nname = "/"\n');
after(() => rmSync(cwd, { recursive: true, force: true }));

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

test("serve warns first", async () => {
  const child = spawn(starling(), ["--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0"], { cwd });
  const [line] = await once(createInterface(child.stderr), "line");
  child.kill("SIGKILL");
  await once(child, "exit");
  assert.match(line, WARNING);
});
