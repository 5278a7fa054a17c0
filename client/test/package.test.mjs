// The package as other projects consume it: with `import` or `require`, under each of TypeScript's module resolutions.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { cpSync, mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { fileURLToPath } from "node:url";

const client = fileURLToPath(new URL("..", import.meta.url));
const project = mkdtempSync(join(tmpdir(), "starling-client-"));
const SOURCE = `
import { io } from "socket.io-client";
import { Room } from "starling-client";
import { useRoom } from "starling-client/react";

export const name: string = new Room(io(), "lobby").name;
export const useLobby = () => useRoom(io(), 7).gaps;
`;

function node(...args) {
  const { status, stdout, stderr } = spawnSync(process.execPath, args, { cwd: project, encoding: "utf8" });
  assert.equal(status, 0, stdout + stderr);
  return stdout;
}

before(() => {
  const modules = join(project, "node_modules");
  mkdirSync(modules);
  for (const name of ["package.json", "dist"]) cpSync(join(client, name), join(modules, "starling-client", name), { recursive: true });
  for (const name of ["socket.io-client", "react"]) symlinkSync(join(client, "node_modules", name), join(modules, name));
  writeFileSync(join(project, "package.json"), "{}");
  for (const name of ["app.ts", "app.mts"]) writeFileSync(join(project, name), SOURCE);
});
after(() => rmSync(project, { recursive: true, force: true }));

for (const [module, resolution, ...files] of [["commonjs", "bundler", "app.ts"], ["node16", "node16", "app.ts", "app.mts"]]) {
  test(`it type-checks with module ${module}`, () => {
    const tsc = join(client, "node_modules/typescript/bin/tsc");
    node(tsc, "--noEmit", "--strict", "--skipLibCheck", "--target", "es2022", "--module", module, "--moduleResolution", resolution, ...files);
  });
}

test("it can be required", () => {
  const types = node("-p", "typeof require('starling-client').Room + typeof require('starling-client/react').useRoom");
  assert.equal(types.trim(), "functionfunction");
});
