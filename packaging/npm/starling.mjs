#!/usr/bin/env node
// The `starling` command of the npm package: runs the server from this platform's package.
//
// Invariants: the server receives each signal once; this process ends as the server does; the server does not outlive it.

import { spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { constants } from "node:os";

const FORWARDED = ["SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT", "SIGUSR1", "SIGUSR2", "SIGCONT"];
/** Kills the server when the pipe from this process ends, which also happens after a SIGKILL. */
const GUARD = `trap '' HUP INT TERM; read line; kill -KILL "$0"`;

/**
 * @param {string} message
 * @returns {never}
 */
function fail(message) {
  console.error(`starling: ${message.trimEnd()}`);
  process.exit(1);
}

/** @returns {string} The path of the server. */
function findServer() {
  const require = createRequire(import.meta.url);
  const { name, version, optionalDependencies } = require("./package.json");
  const wanted = `${name}-${process.platform}-${process.arch}`;
  if (!(wanted in optionalDependencies)) {
    const help = readFileSync(new URL(process.platform === "win32" ? "windows.txt" : "from-source.txt", import.meta.url), "utf8");
    fail(`${name} has no server for ${process.platform} on ${process.arch}.\n${help}`);
  }
  try {
    const found = require(`${wanted}/package.json`).version;
    if (found !== version) fail(`${wanted} has version ${found}, and ${name} has ${version}. Install the same version of both.`);
    return require.resolve(`${wanted}/bin/starling`);
  } catch (error) {
    if (error.code !== "MODULE_NOT_FOUND") throw error;
    fail(`the package ${wanted} is missing. Install ${name} again on this machine, with its optional dependencies.`);
  }
}

const path = findServer();
for (const signal of FORWARDED) process.on(signal, () => server.kill(signal));
// Ctrl-Z. The kernel discards SIGTSTP for a process without a terminal.
process.on("SIGTSTP", () => {
  server.kill("SIGSTOP");
  process.kill(process.pid, "SIGSTOP");
});
// In its own session, the server does not also receive the terminal's signals directly.
const server = spawn(path, process.argv.slice(2), { stdio: [0, 1, 2, ...(process.send ? ["ipc"] : [])], detached: true });
// The application inherits the channel, on which pm2 waits for its "ready". A message is dropped if either side has ended.
server.on("message", (message) => process.send(message, () => {}));
if (process.send) process.on("message", (message) => server.send(message, () => {})).channel?.unref();
server.on("error", (error) => fail(`cannot run ${path}: ${error.code}`));
server.on("spawn", () => {
  const guard = spawn("/bin/sh", ["-c", GUARD, String(server.pid)], { stdio: ["pipe", "ignore", "ignore"], detached: true });
  guard.on("error", ({ code }) => console.error(`starling: cannot start /bin/sh (${code}), so the server can outlive a killed command`));
  server.on("exit", (code, signal) => {
    // The server's process id is now free for another program.
    guard.kill("SIGKILL");
    process.exitCode = code ?? 128 + constants.signals[signal];
    if (signal) process.removeAllListeners(signal).kill(process.pid, signal);
    // pm2 loads its own code into this process, which may keep it running.
    else if (process.send) process.exit();
  });
});
