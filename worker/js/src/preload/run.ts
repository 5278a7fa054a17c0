// The state of a process under `starling run`. The preload and each copy of this package in the process share it.

import { isMainThread } from "node:worker_threads";
import type { Server } from "socket.io";
import type { StarlingOptions } from "../types.js";
import type { Worker } from "../worker.js";
import { Ports } from "./ports.js";

const RUN = Symbol.for("starling-worker.run");

export interface Run {
  /** The supervisor's port, and the token of this process. */
  readonly control: { port: number; token: string };
  readonly ports: Ports;
  /** Whether `useStarling` has been imported, so that the application may be about to call it. */
  isPackageLoaded: boolean;
  /** Whether the application has set no adapter, has not called `useStarling`, and is no child of `cluster`. */
  isPlain: boolean;
  /** The one server that is a worker. */
  takeover?: { io: Server; worker: Worker; options: StarlingOptions };
}

/** Undefined unless this is the main thread of a process that `starling run` has started. */
export function currentRun(): Run | undefined {
  const shared = globalThis as { [RUN]?: Run };
  const [port, token] = process.env.STARLING_RUN?.split(":") ?? [];
  if (!shared[RUN] && token && isMainThread) {
    const control = { port: Number(port), token };
    shared[RUN] = { control, ports: new Ports(process.env), isPackageLoaded: false, isPlain: false };
  }
  return shared[RUN];
}
