// `starling copy`. tests/compose/scale.test.mjs runs an application with the copied files.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { existsSync, mkdirSync, readdirSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { installed } from "../support/installed.mjs";
import { freshFolder, saved } from "../support/scratch.mjs";

const run = promisify(execFile);

test("a copy from an image's layout replaces an earlier and an interrupted one, and keeps other files", async () => {
  const [original, folder] = [installed(), freshFolder()];
  const [program, lib] = [join(original, "../../starling"), join(folder, "lib/starling")];
  renameSync(original, program);
  await run(program, ["copy", folder]);
  mkdirSync(join(lib, ".starling.new"));
  for (const file of ["python/obsolete.py", ".starling.new/half", "history"]) writeFileSync(join(lib, file), "");
  await run(program, ["copy", folder]);
  assert.deepEqual(readdirSync(lib), ["history", "node_modules", "python"]);
  assert.deepEqual(readdirSync(join(lib, "python")), ["sitecustomize.py", "starling_worker"]);
  assert.match((await run(join(folder, "bin/starling"), ["version"])).stdout, /^starling /);
});

test("an unusable folder or missing packages fail with the cause", async () => {
  const [program, folder] = [installed(), freshFolder()];
  const lib = join(program, "../../lib/starling");
  await assert.rejects(run(program, ["copy", saved("a file")]), { code: 1, stderr: /cannot create .*Not a directory/ });
  await assert.rejects(run(program, ["copy", join(lib, "python")]), { code: 1, stderr: /into itself/ });
  rmSync(lib, { recursive: true });
  await assert.rejects(run(program, ["copy", folder]), { code: 1, stderr: /no worker packages are installed/ });
  assert.equal(existsSync(join(folder, "bin")), false);
});
