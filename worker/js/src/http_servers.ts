// Follows the HTTP servers that the application attaches. Closing the last of them ends a stock engine, and so a worker.
//
// A worker whose server may listen again pauses instead: it gets no new clients, and does not keep its process alive.

import type { Server as NetServer } from "node:net";
import type { Closer } from "./closing.js";
import { type Report, StarlingError } from "./errors.js";
import type { Hosting, WorkerOptions } from "./hosting.js";
import type { Cluster } from "./link/cluster.js";
import type { Link } from "./link/link.js";
import type { Profiler } from "./profile.js";
import { setImmediate } from "./timers.js";

const REOPENED = "the HTTP server listens again, but closing it has ended the worker: create a new Server for it";

export interface HttpServerParts {
  cluster: Cluster;
  closer: Closer;
  profiler: Profiler;
  report: Report;
  /** Closes the worker. */
  close(): Promise<void>;
}

export class HttpServers {
  readonly #parts: HttpServerParts;
  readonly #hosting: Hosting | undefined;
  readonly #known = new WeakSet<NetServer>();
  readonly #listening = new Set<NetServer>();
  #isPaused = false;

  constructor(parts: HttpServerParts, { hosting }: WorkerOptions) {
    this.#parts = parts;
    this.#hosting = hosting;
  }

  add(server: NetServer | undefined): void {
    if (!server || this.#known.has(server)) return;
    this.#known.add(server);
    if (server.listening) this.#listening.add(server);
    server.on("listening", () => {
      this.#listening.add(server);
      if (this.#parts.closer.isClosing) this.#parts.report(new StarlingError("unsupported", REOPENED));
      this.endPause();
      this.#parts.profiler.update();
    });
    // An application may close its server to listen again, on another port or after a failure to listen.
    server.on("close", () => setImmediate(() => this.#closed(server)));
  }

  /** Whether the application has closed the server in whose place the node listens. */
  get isClosed(): boolean {
    return this.#hosting?.isClosed ?? false;
  }

  /** Whether closing the application's server pauses the worker. The server of a sticky cluster's child never closes. */
  get canPause(): boolean {
    return (this.isClosed || Boolean(this.#hosting?.server?.listening)) && !this.#parts.closer.isEnding;
  }

  linked(link: Link): void {
    if (this.#isPaused) link.keepProcessAlive(false);
  }

  endPause(): void {
    this.#isPaused = false;
    process.off("beforeExit", this.#close).off("exit", this.#leave);
    for (const link of this.#parts.cluster.links) link.keepProcessAlive(true);
  }

  #closed(server: NetServer): void {
    if (server.listening || !this.#listening.delete(server) || this.#listening.size > 0) return;
    const { cluster, closer, profiler } = this.#parts;
    if (!this.#hosting || closer.isClosing) return this.#close();
    profiler.update();
    for (const link of cluster.links) link.keepProcessAlive(false);
    this.#isPaused = true;
    process.once("beforeExit", this.#close).once("exit", this.#leave);
  }

  readonly #leave = (): void => this.#parts.closer.leave();

  readonly #close = (): void => {
    this.endPause();
    void this.#parts.close();
  };
}
