// What `starling start` adds to the options of a worker.

import type { Server } from "node:net";
import type { StarlingOptions } from "./types.js";

/** Marks a Socket.IO server that is a worker. It is registered, because a process may load several builds. */
export const IN_USE = Symbol.for("starling-worker.in-use");

/** The servers of a process whose pages the node forwards. */
export interface Hosting {
  /** The server that gets the handshakes. */
  readonly server: Server | undefined;
  /** The private port for pages. */
  readonly port: number | undefined;
  /** Whether the application has closed the server whose pages the node forwards. */
  readonly isClosed: boolean;
  readonly router: { readonly token: string };
  peerOf(address: string): string;
  /**
   * Passes a request that has reached the engine without the node on to the node. Returns false if it cannot.
   * `args` are those of the event `request` or `upgrade`.
   */
  relay(args: unknown[]): boolean;
}

export interface WorkerOptions extends StarlingOptions {
  isSupervised?: boolean;
  hosting?: Hosting | undefined;
}
