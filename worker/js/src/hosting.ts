// What `starling run` adds to the options of a worker.

import type { Server } from "node:net";
import type { StarlingOptions } from "./types.js";

/** The servers of a process whose pages the node forwards. */
export interface Hosting {
  /** The server that gets the handshakes. */
  readonly server: Server | undefined;
  /** The private port for pages. */
  readonly port: number | undefined;
  /** Whether the application has closed that server. Undefined if closing it ends the worker. */
  readonly isClosed?: boolean;
  readonly router: { readonly token: string };
  peerOf(address: string): string;
}

export interface WorkerOptions extends StarlingOptions {
  isSupervised?: boolean;
  hosting?: Hosting | undefined;
}
