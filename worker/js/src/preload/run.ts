// The state of a process under `starling start`. The preload and each copy of this package in the process share it.

import type { Server as NetServer } from "node:net";
import { isMainThread } from "node:worker_threads";
import type { Server } from "socket.io";
import { nextTurn } from "../timers.js";
import type { StarlingOptions } from "../types.js";
import type { Worker } from "../worker.js";
import { Claim } from "./claim.js";
import type { EarlyOperations } from "./early_operations.js";
import { obstacleInNode } from "./obstacles.js";
import { Requests } from "./requests.js";
import { NEEDS_WORKER } from "./settings.js";
import { Site } from "./site.js";
import { leaveAsStock } from "./stock_process.js";
import { beforeStopSignal } from "./stop_signal.js";
import { refuseOldSupervisor } from "./supervisor_version.js";

const RUN = Symbol.for("starling-worker.run");

export interface Run {
  /** The supervisor's port, and the token of this process. */
  readonly control: { port: number; token: string };
  /** `place` marks a server as that of Socket.IO. It resolves when that listens, if this process is the application. */
  readonly ports: { place(server: NetServer): Promise<void> };
  /**
   * Decides which HTTP server of this process hands its port over to the node. Undefined if the node forwards no
   * ordinary HTTP requests to its workers, or if no server of this process can be a worker.
   */
  readonly site?: Site | undefined;
  /** Why no server of this process can be a worker. */
  readonly obstacle?: string | undefined;
  /** Whether `useStarling` has been imported, so that the application may be about to call it. */
  isPackageLoaded: boolean;
  /**
   * Whether the application runs as a worker but uses nothing of Starling: it has not called `useStarling`, and has no
   * Socket.IO adapter whose broadcasts Starling carries instead.
   */
  isPlain: boolean;
  /** Whether the process has received SIGTERM or SIGINT. */
  hasStopSignal?: boolean;
  /** Whether the preload is starting a worker, and would restore the stock server after an error. */
  isStartingWorker?: boolean;
  /** Present once the process has loaded a supported socket.io. */
  early?: EarlyOperations;
  /** The one Socket.IO server of this process that is a worker. `dismiss` ends its connection to the supervisor. */
  takeover?: { io: Server; worker: Worker; options: StarlingOptions; dismiss?(): void };
}

/**
 * The state that all copies of this package in the process share. Undefined unless this is the main thread of a process
 * that `starling start` has started.
 */
export function currentRun(): Run | undefined {
  const shared = globalThis as { [RUN]?: Run };
  const [port, token] = process.env.STARLING_RUN?.split(":") ?? [];
  if (!token || !isMainThread) return shared[RUN];
  refuseOldSupervisor();
  return (shared[RUN] ??= createRun({ port: Number(port), token }, process.env));
}

function createRun(control: Run["control"], env: NodeJS.ProcessEnv): Run {
  const [claim, requests] = [new Claim(control, env), new Requests(control)];
  const obstacle = obstacleInNode();
  if (obstacle) leaveAsStock(obstacle);
  const isPreloaded = env.STARLING_RUN_PRELOAD && env.NODE_OPTIONS?.includes(env.STARLING_RUN_PRELOAD.trim());
  if (NEEDS_WORKER && !isPreloaded) void requests.loaded();
  const createSite = () => new Site(env, claim, requests, () => run.takeover, () => run.isPackageLoaded);
  const site = env.STARLING_HTTP_HOST && !obstacle ? createSite() : undefined;
  // Without a site, every server keeps its port.
  const place = async (server: NetServer) => {
    if (!server.listening) await new Promise((resolve) => server.once("listening", resolve));
    await nextTurn();
    if (!(await claim.request({ strength: "serving" })) && !run.takeover) await new Promise(() => {});
  };
  const run: Run = { control, ports: site ?? { place }, site, obstacle, isPackageLoaded: false, isPlain: false };
  beforeStopSignal(() => (run.hasStopSignal = true));
  return run;
}
