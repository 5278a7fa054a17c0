// Installs the hooks of the preload: the script that `starling start` loads into each Node.js process of its command.
//
// The hooks make a worker of the first Socket.IO server whose HTTP server listens. They leave a process alone if it has
// no such server, as with npm or a build tool, or if another process already serves as the application. preload/site.ts
// has the rules.

import { createRequire } from "node:module";
import type { Server as NetServer } from "node:net";
import { dirname, join } from "node:path";
import type { Namespace, Server } from "socket.io";
import { modeOf } from "../adapter/mode.js";
import { exitWith, StarlingError } from "../errors.js";
import { observeEmitters, observeModules } from "../hosts/node.js";
import { ENTRY_POINT, isBuiltIn, serverPrototypeOf } from "../hosts/socket_io.js";
import { pathOf } from "./attachments.js";
import { EarlyOperations, type Treatment } from "./early_operations.js";
import { honourEnvFiles } from "./env_files.js";
import { keepPreload } from "./launchers.js";
import { isTooOld, MICRO_WEBSOCKETS, OWN_ENGINE } from "./obstacles.js";
import { Requests } from "./requests.js";
import { currentRun, type Run } from "./run.js";
import { ADAPTER, HAS_PEERS } from "./settings.js";
import { checkSideServer } from "./side_server.js";
import type { Site } from "./site.js";
import { soon } from "../timers.js";
import { until } from "../wait.js";

const STICKY = /[\\/]@socket\.io[\\/]sticky[\\/]index\.js$/;
/** How long an application that has loaded this package has for its own call, after it listens. */
const OWN_CALL_MS = 3000;

type Methods = Record<string, ((...args: unknown[]) => unknown) | undefined>;
type Observer<This> = (target: This, first: unknown, result: unknown) => void;
interface Manifest {
  version: string;
}
interface SocketIoExports {
  Server?: { prototype: object };
  prototype: object;
}

/** The prototypes of the classes `Server` that have the hooks. */
const watched = new WeakSet<object>();

function watchModules(run: Run): void {
  observeModules(new RegExp(`${STICKY.source}|${ENTRY_POINT.source}`), (filename, exported) => {
    if (STICKY.test(filename)) contain(() => run.site?.handoff.watchSticky(exported as never));
    if (!ENTRY_POINT.test(filename)) return;
    const socketIo = exported as SocketIoExports;
    contain(() => watchServers(run, (socketIo.Server ?? socketIo).prototype, versionAt(filename)));
  });
}

function versionAt(entryPoint: string): string {
  return (createRequire(entryPoint)(join(dirname(entryPoint), "../package.json")) as Manifest).version;
}

/** A bundled socket.io is no module. The search ends at the first server, because every stream pays for it. */
function watchBundle(run: Run): void {
  observeEmitters((emitter) => {
    const prototype = serverPrototypeOf(emitter);
    if (prototype && !watched.has(prototype)) contain(() => watchServers(run, prototype, undefined));
    return prototype !== undefined;
  });
}

/** Runs a hook within a call of the application, which must not get the hook's error if it can serve as stock. */
function contain(hook: () => void): void {
  try {
    hook();
  } catch (error) {
    if (!run?.site) throw error;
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

/** `version` is undefined for a bundle. The check of socket.io's members then decides whether it is supported. */
function watchServers(run: Run, prototype: object, version: string | undefined): void {
  const { site } = run;
  watched.add(prototype);
  const methods = prototype as Methods;
  // Before version 3, `listen` is the same function instead of a call of it.
  const isAlias = methods.listen === methods.attach;
  if (!version || !isTooOld(version)) {
    const early = (run.early ??= new EarlyOperations((io) => treatmentOf(run, io)));
    // The constructor calls `of`, while `attach` may come after the first emit.
    observe(prototype, "of", (_io, _name, namespace) => early.watch(namespace as Namespace));
  }
  if (site) watchWithSite(run, site, prototype, version);
  else watchWithoutSite(run, prototype, version);
  if (isAlias) methods.listen = methods.attach;
}

/**
 * Watches for Socket.IO servers if the node forwards no ordinary HTTP requests to its workers, as with
 * `server.upstream`. Every HTTP server then keeps its own port.
 */
function watchWithoutSite(run: Run, prototype: object, version: string | undefined): void {
  const placed = (io: Server) => {
    if (!run.takeover && version && isTooOld(version))
      throw new StarlingError("unsupported", `a worker needs socket.io 4.6 or later, and found ${version}`);
    return takeOver(run, io);
  };
  observe(prototype, "attach", (io: Server) => {
    const listening = run.ports.place(io.httpServer);
    listening.then(() => placed(io)).catch(exitWith);
  });
}

function watchWithSite(run: Run, site: Site, prototype: object, version: string | undefined): void {
  const placed = async (io: Server) => {
    if (site.hasFailed) return;
    await dismissPredecessor(run, io);
    await takeOver(run, io);
  };
  const fail = (error: unknown) => site.fail(error);
  // The servers become workers in the order in which they were attached.
  let takeovers = Promise.resolve();
  observe(prototype, "attach", (io: Server) => {
    const place = (server: unknown) => site.place(server as NetServer, { io, version });
    void place(io.httpServer).then(() => (takeovers = takeovers.then(() => placed(io)).catch(fail)));
    observe(io.engine, "attach", (_engine, server) => void place(server));
  });
  observe(prototype, "attachApp", () => site.placeUnattached(MICRO_WEBSOCKETS, true));
  observe(prototype, "bind", (io: Server) => {
    soon(() => io.httpServer ?? run.takeover ?? site.placeUnattached(OWN_ENGINE));
  });
}

/** What becomes of an operation of a server that has no linked worker. */
function treatmentOf({ takeover, site }: Run, io: Server): Treatment {
  if (takeover && takeover.io !== io) return "run";
  if (takeover) return takeover.worker.adapters.use.mode === "keep" ? "run" : "wait";
  const { adapter } = io.sockets;
  const mode = modeOf({ adapter: ADAPTER, hasPeers: HAS_PEERS }, isBuiltIn(adapter) ? undefined : adapter);
  if (mode === "keep") return "run";
  if (site?.expects(io.httpServer as NetServer)) return "wait";
  // With `listen`, the other processes receive what goes through the application's adapter.
  if (mode === "listen") return "run";
  // A server that listens although the site does not expect it stays a stock server.
  return site && io.httpServer?.listening ? "run" : "repeat";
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

async function takeOver(run: Run, io: Server): Promise<void> {
  if (run.isPackageLoaded) await until(() => Boolean(run.takeover), OWN_CALL_MS);
  const { startWorker } = await import("./automatic.js");
  if (run.takeover?.io === io) return;
  if (isSideServer(run, io)) return checkSideServer(io, run.takeover?.io, new Requests(run.control));
  run.isPlain = true;
  await startWorker(run, io);
}

/** Whether `io` has another HTTP server or path than the worker's server, and so can run beside it without Starling. */
function isSideServer({ takeover, site }: Run, io: Server): boolean {
  if (!takeover || !site) return false;
  return io.httpServer !== site.server || pathOf(io) !== pathOf(takeover.io);
}

const run = currentRun();
if (run) {
  honourEnvFiles(process.env);
  keepPreload();
  if (!run.obstacle) {
    watchModules(run);
    watchBundle(run);
  }
}
