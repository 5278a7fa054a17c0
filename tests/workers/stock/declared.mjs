// The server options that the installed packages declare.

import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import ts from "@typescript/typescript6";
import { inPackage } from "../start/harness.mjs";

/** @returns {string[]} */
export function nodeOptions() {
  const interfaces = [["socket.io/dist/index", "ServerOptions"], ["engine.io/build/server", "ServerOptions"], ["engine.io/build/server", "AttachOptions"]];
  return interfaces.flatMap(([module, name]) => {
    const file = inPackage(`node_modules/${module}.d.ts`);
    const { statements } = ts.createSourceFile(file, readFileSync(file, "utf8"), ts.ScriptTarget.Latest);
    return statements.find((statement) => statement.name?.text === name).members.map((member) => member.name.text);
  });
}

/** Some are taken from `**kwargs`, so only a docstring has them. @returns {string[]} */
export function pythonOptions() {
  const script = `import engineio, inspect, re, socketio
for kind in socketio.Server, socketio.AsyncServer, socketio.ASGIApp, socketio.WSGIApp, engineio.Server, engineio.AsyncServer:
    print(*{*inspect.signature(kind).parameters, *re.findall(r":param (\\w+)", kind.__doc__)} - {"kwargs"})`;
  return execFileSync(process.env.WORKER_PYTHON, ["-c", script], { encoding: "utf8" }).trim().split(/\s+/);
}
