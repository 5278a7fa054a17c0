// Starts the worker of an application that has not called `useStarling`.

import type { Server } from "socket.io";
import { createWorker } from "../create.js";
import { exitWith, type StarlingError, warningPrinter } from "../errors.js";
import { sleep } from "../timers.js";
import type { Worker } from "../worker.js";
import { Rollback } from "./rollback.js";
import type { Run } from "./run.js";
import { NEEDS_WORKER } from "./settings.js";

/** The time for the first link is counted in pauses, so that an application which blocks its event loop loses none. */
const LINK_PAUSES = 40;
const PAUSE_MS = 250;

/**
 * Makes `io` a worker. On failure it rejects, and restores `io` to a server without Starling. Nothing is restored if
 * the process already had a worker before this call.
 */
export async function startWorker(run: Run, io: Server): Promise<void> {
  const warn = warningPrinter();
  let [isStarting, problem] = [true, "the node has not replied"];
  const onWarning = (warning: StarlingError) => {
    if (warning.cause) problem = warning.message;
    // A failed attempt to link is reported only if the start fails.
    if (!isStarting || warning.code !== "node_unreachable" || warning.cause instanceof TypeError) warn(warning);
  };
  const create = () => createWorker(io, { onWarning });
  const rollback = run.takeover ? undefined : new Rollback(io);
  run.isStartingWorker = Boolean(rollback);
  try {
    const worker = rollback ? rollback.record(create) : create();
    const started = worker.start();
    // Where a stock server would be refused, waiting is better than giving up.
    if (rollback && !NEEDS_WORKER && !(await linksInTime(worker, started))) throw new Error(problem);
    await started;
    isStarting = false;
  } catch (error) {
    if (rollback) abandon(run, rollback, error);
    throw error;
  } finally {
    run.isStartingWorker = false;
  }
}

async function linksInTime(worker: Worker, started: Promise<void>): Promise<boolean> {
  const linked = started.then(() => true);
  for (let pause = 0; pause < LINK_PAUSES; pause++) {
    if (await Promise.race([linked, sleep(PAUSE_MS, false, { ref: false })])) return true;
  }
  return worker.nodes.length > 0;
}

function abandon(run: Run, rollback: Rollback, cause: unknown): void {
  const { takeover } = run;
  try {
    rollback.restore();
  } catch (error) {
    exitWith(new AggregateError([cause, error], "the application can be neither a worker nor a stock server"));
  }
  delete run.takeover;
  takeover?.dismiss?.();
  // The fault that has ended the start may recur here, and is reported already.
  takeover?.worker.close({ window: 0 }).catch(() => {});
}
