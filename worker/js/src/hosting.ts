// The worker options that only `starling start` sets, such as how the node reaches the application's HTTP server.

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
  /** Whether the application has closed the HTTP server to which the node forwards ordinary HTTP requests. */
  readonly isClosed: boolean;
  readonly router: { readonly token: string };
  peerOf(address: string): string;
  /**
   * Relays to the node an Engine.IO request that has reached this process directly. Returns false if it cannot. `args`
   * are the arguments of the HTTP server's `request` or `upgrade` event.
   */
  relay(args: unknown[]): boolean;
}

export interface WorkerOptions extends StarlingOptions {
  isSupervised?: boolean;
  hosting?: Hosting | undefined;
}
