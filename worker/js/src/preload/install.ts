// Installs the hooks of the preload.
//
// It takes over the first Socket.IO server whose HTTP server listens. A process without one, such as npm or a build
// tool, is left alone, and so is one that the application has started. preload/site.ts has the rules, and
// preload/own_site.ts those of the setting `own_ports`.

import cluster from "node:cluster";
import { createRequire } from "node:module";
import type { Server as NetServer } from "node:net";
import { dirname, join } from "node:path";
import type { Namespace, Server } from "socket.io";
import { modeOf } from "../adapter/mode.js";
import { exitWith, StarlingError, warningPrinter } from "../errors.js";
import { observeModules } from "../hosts/node.js";
import { ENTRY_POINT, isBuiltIn } from "../hosts/socket_io.js";
import { pathOf } from "./attachments.js";
import { EarlyOperations, type Treatment } from "./early_operations.js";
import { acceptReadyMessage, keepPreload } from "./launchers.js";
import { isTooOld, MICRO_WEBSOCKETS, OWN_ENGINE } from "./obstacles.js";
import type { OwnSite } from "./own_site.js";
import { currentRun, type Run } from "./run.js";
import { ADAPTER, HAS_PEERS } from "./settings.js";
import type { Site } from "./site.js";
import { setTimeout, soon } from "../timers.js";
import { until } from "../wait.js";

const STICKY = /[\\/]@socket\.io[\\/]sticky[\\/]index\.js$/;
/** How long an application that has loaded this package has for its own call, after it listens. */
const OWN_CALL_MS = 3000;
const UNATTACHED_MS = 8000;
const UNATTACHED =
  "Socket.IO is not attached to the HTTP server that listens, as with io.bind(engine) or own routing, so it is no " +
  "worker and its clients are forwarded like pages. Unless this is a setup page, pass that server to new Server";
const SIDE_SERVER =
  "a second Socket.IO server stays a stock server, whose rooms exist in this process only: make it a namespace";

type Methods = Record<string, ((...args: unknown[]) => unknown) | undefined>;
type Observer<This> = (target: This, first: unknown, result: unknown) => void;
interface Manifest {
  version: string;
}
interface SocketIoExports {
  Server?: { prototype: object };
  prototype: object;
}

function watchModules(run: Run): void {
  observeModules(new RegExp(`${STICKY.source}|${ENTRY_POINT.source}`), (filename, exported) => {
    if (STICKY.test(filename)) contain(() => run.site?.handoff.watchSticky(exported as never));
    if (!ENTRY_POINT.test(filename)) return;
    const socketIo = exported as SocketIoExports;
    contain(() => watchServers(run, (socketIo.Server ?? socketIo).prototype, filename));
  });
}

/** Runs a hook within a call of the application, which must not get the hook's error if it can serve as stock. */
function contain(hook: () => void): void {
  try {
    hook();
  } catch (error) {
    if (!run?.site || !("fail" in run.site)) throw error;
    run.site.fail(error);
  }
}

/** Calls `observer` after each call of a method. */
function observe<This>(owner: object, name: string, observer: Observer<This>): void {
  const original = (owner as Methods)[name];
  if (!original) return;
  (owner as Methods)[name] = function (this: This, ...args) {
    const result = original.apply(this, args);
    contain(() => observer(this, args[0], result));
    return result;
  };
}

function watchServers(run: Run, prototype: object, filename: string): void {
  const { site } = run;
  const version = () => (createRequire(filename)(join(dirname(filename), "../package.json")) as Manifest).version;
  const methods = prototype as Methods;
  // Before version 3, `listen` is the same function instead of a call of it.
  const isAlias = methods.listen === methods.attach;
  if (site && "placeUnattached" in site) watchAtOwnPorts(run, site, prototype, version);
  else watchAtNodePort(run, site, prototype, version);
  if (isAlias) methods.listen = methods.attach;
}

function watchAtNodePort(run: Run, site: Site | undefined, prototype: object, version: () => string): void {
  site?.ports.expectSocketIo();
  const placed = (io: Server) => {
    if (!run.takeover && isTooOld(version()))
      throw new StarlingError("unsupported", `starling run needs socket.io 4.6 or later, and found ${version()}`);
    return takeOver(run, io, () => site?.isCertain ?? false);
  };
  observe(prototype, "attach", (io: Server) => {
    acceptReadyMessage();
    const listening = run.ports.place(io.httpServer);
    listening.then(() => placed(io)).catch(exitWith);
  });
  observe(prototype, "bind", (io: Server) => {
    setTimeout(() => {
      const isAside = !run.takeover && !io.httpServer?.listening && site?.servesPages;
      if (isAside) warningPrinter()(new StarlingError("unsupported", UNATTACHED));
    }, UNATTACHED_MS).unref();
  });
}

function watchAtOwnPorts(run: Run, site: OwnSite, prototype: object, version: () => string): void {
  const placed = async (io: Server) => {
    if (site.hasFailed) return;
    await dismissPredecessor(run, io);
    await takeOver(run, io, () => true);
  };
  if ((HAS_PEERS || cluster.isWorker) && !isTooOld(version())) {
    const early = (run.early ??= new EarlyOperations((io) => treatmentOf(run, site, io)));
    // The constructor calls `of`, while `attach` may come after the first emit.
    observe(prototype, "of", (_io, _name, namespace) => early.watch(namespace as Namespace));
  }
  const fail = (error: unknown) => site.fail(error);
  // The servers become workers in the order in which they were attached.
  let takeovers = Promise.resolve();
  observe(prototype, "attach", (io: Server) => {
    const place = (server: unknown) => site.place(server as NetServer, { io, version: version() });
    void place(io.httpServer).then(() => (takeovers = takeovers.then(() => placed(io)).catch(fail)));
    observe(io.engine, "attach", (_engine, server) => void place(server));
  });
  observe(prototype, "attachApp", () => site.placeUnattached(MICRO_WEBSOCKETS, true));
  observe(prototype, "bind", (io: Server) => {
    soon(() => io.httpServer ?? run.takeover ?? site.placeUnattached(OWN_ENGINE));
  });
}

/** What becomes of an operation of a server that has no linked worker. */
function treatmentOf({ takeover }: Run, site: OwnSite, io: Server): Treatment {
  if (takeover && (takeover.io !== io || !takeover.reportsLink)) return "run";
  if (takeover) return takeover.worker.adapters.use.mode === "keep" ? "run" : "wait";
  const mode = modeOf(ADAPTER, !isBuiltIn(io.sockets.adapter));
  if (mode === "keep") return "run";
  if (site.expects(io.httpServer as NetServer)) return "wait";
  // With `listen`, the other processes receive what goes through the application's adapter.
  return mode === "listen" || io.httpServer?.listening ? "run" : "repeat";
}

/** Ends the worker whose place `io` has taken, as when a development server loads its configuration again. */
async function dismissPredecessor(run: Run, io: Server): Promise<void> {
  const previous = run.takeover;
  if (!previous || previous.io === io) return;
  if (previous.io.httpServer === io.httpServer && pathOf(previous.io) !== pathOf(io)) return;
  await previous.worker.close({ window: 0 });
  previous.dismiss?.();
  delete run.takeover;
  // The preload has loaded the package for that worker, so there is no call of the application to wait for.
  run.isPackageLoaded = false;
}

/** `isCertain` returns whether the HTTP server of a worker that exists is evidently the application's main one. */
async function takeOver(run: Run, io: Server, isCertain: () => boolean): Promise<void> {
  if (run.isPackageLoaded) await until(() => Boolean(run.takeover), OWN_CALL_MS);
  const { startWorker } = await import("./automatic.js");
  if (run.takeover?.io === io) return;
  if (isSideServer(run, io, isCertain())) return warningPrinter()(new StarlingError("unsupported", SIDE_SERVER));
  run.isPlain = !cluster.isWorker;
  await startWorker(run, io);
}

/** Whether the worker's server is evidently the application's main one, and `io` can work beside it as it is. */
function isSideServer({ takeover, site }: Run, io: Server, isCertain: boolean): boolean {
  if (!takeover || !site) return false;
  return io.httpServer === site.server ? pathOf(io) !== pathOf(takeover.io) : isCertain;
}

const run = currentRun();
if (run) {
  keepPreload();
  if (!run.obstacle) watchModules(run);
}
