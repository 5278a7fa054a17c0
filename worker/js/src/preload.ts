// The module that `starling run` loads into every Node.js process of an application, with `--require`.
//
// It takes over the first Socket.IO server whose HTTP server listens. A process without one, such as npm or a build
// tool, is left alone, and so is one that the application has started. preload/site.ts has the rules.

import * as cluster from "node:cluster";
import { createRequire, Module } from "node:module";
import { dirname, join } from "node:path";
import type { Server } from "socket.io";
import { exitWith, StarlingError, warningPrinter } from "./errors.js";
import { acceptReadyMessage, keepPreload } from "./preload/launchers.js";
import { currentRun, type Run } from "./preload/run.js";
import { setTimeout } from "./timers.js";
import { until } from "./wait.js";

const SOCKET_IO = /[\\/]socket\.io[\\/](dist|lib)[\\/]index\.js$/;
const STICKY = /[\\/]@socket\.io[\\/]sticky[\\/]index\.js$/;
/** How long an application that has loaded this package has for its own call, after it listens. */
const OWN_CALL_MS = 3000;
const UNATTACHED_MS = 8000;
const UNATTACHED =
  "Socket.IO is not attached to the HTTP server that listens, as with io.bind(engine) or own routing, so it is no " +
  "worker and its clients are forwarded like pages. Unless this is a setup page, pass that server to new Server";
const SIDE_SERVER =
  "a second Socket.IO server stays a stock server, whose rooms exist in this process only: make it a namespace";

type Attach = (this: Server, ...args: unknown[]) => unknown;
interface Loadable {
  exports: { Server?: { prototype: unknown }; prototype: unknown };
  load(filename: string): void;
}

/** socket.io is CommonJS also for an ES module that imports it. */
function watchModules(run: Run): void {
  const prototype = Module.prototype as unknown as Loadable;
  const load = prototype.load;
  prototype.load = function (filename) {
    load.call(this, filename);
    if (SOCKET_IO.test(filename)) watchServers(run, (this.exports.Server ?? this.exports).prototype, filename);
    if (STICKY.test(filename)) run.site?.handoff.watchSticky(this.exports as never);
  };
}

function watchServers(run: Run, prototype: unknown, filename: string): void {
  const methods = prototype as { attach: Attach; listen: Attach; bind: Attach };
  const attach = methods.attach;
  run.site?.ports.expectSocketIo();
  const watched: Attach = function (...args) {
    const result = attach.apply(this, args);
    acceptReadyMessage();
    takeOver(run, this, run.ports.place(this.httpServer), filename).catch(exitWith);
    return result;
  };
  // Before version 3, `listen` is the same function instead of a call of it.
  if (methods.listen === attach) methods.listen = watched;
  methods.attach = watched;
  const bind = methods.bind;
  methods.bind = function (...args) {
    setTimeout(() => {
      const isAside = !run.takeover && !this.httpServer?.listening && run.site?.servesPages;
      if (isAside) warningPrinter()(new StarlingError("unsupported", UNATTACHED));
    }, UNATTACHED_MS).unref();
    return bind.apply(this, args);
  };
}

async function takeOver(run: Run, io: Server, listening: Promise<void>, filename: string): Promise<void> {
  await listening;
  const { version } = createRequire(filename)(join(dirname(filename), "../package.json")) as { version: string };
  const [major = 0, minor = 0] = version.split(".").map(Number);
  if (!run.takeover && (major < 4 || (major === 4 && minor < 6))) {
    throw new StarlingError("unsupported", `starling run needs socket.io 4.6 or later, and found ${version}`);
  }
  if (run.isPackageLoaded) await until(() => Boolean(run.takeover), OWN_CALL_MS);
  const { createWorker } = await import("./create.js");
  const { isBuiltIn } = await import("./adapter/install.js");
  if (run.takeover?.io === io) return;
  if (isSideServer(run, io)) return warningPrinter()(new StarlingError("unsupported", SIDE_SERVER));
  run.isPlain = isBuiltIn(io.sockets.adapter) && !(cluster as { isWorker?: boolean }).isWorker;
  // As on a stock server, what the application emits before it serves reaches no client, and is no fault.
  const [warn, quiet] = [warningPrinter(), new Set(["node_unreachable"])];
  await createWorker(io, { onWarning: (warning) => quiet.has(warning.code) || warn(warning) }).start();
  quiet.clear();
}

/** Whether the worker's server is evidently the application's main one, and `io` can work beside it as it is. */
function isSideServer({ takeover, site }: Run, io: Server): boolean {
  if (!takeover || !site) return false;
  const pathOf = ({ engine }: Server) => (engine.opts as { path?: string } | undefined)?.path;
  return io.httpServer === site.server ? pathOf(io) !== pathOf(takeover.io) : site.isCertain;
}

const run = currentRun();
if (run) {
  keepPreload();
  watchModules(run);
}
