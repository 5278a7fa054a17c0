// Follows the HTTP servers that the application attaches. Closing the last of them ends a stock engine, and so a worker.

import type { Server as NetServer } from "node:net";
import { setImmediate } from "./timers.js";

export interface HttpServerEvents {
  listening(): void;
  /** Every server that has listened is closed. */
  closed(): void;
}

export class HttpServers {
  readonly #events: HttpServerEvents;
  readonly #known = new WeakSet<NetServer>();
  readonly #listening = new Set<NetServer>();

  constructor(events: HttpServerEvents) {
    this.#events = events;
  }

  add(server: NetServer | undefined): void {
    if (!server || this.#known.has(server)) return;
    this.#known.add(server);
    if (server.listening) this.#listening.add(server);
    server.on("listening", () => {
      this.#listening.add(server);
      this.#events.listening();
    });
    // An application may close its server to listen again, on another port or after a failure to listen.
    server.on("close", () => setImmediate(() => this.#closed(server)));
  }

  #closed(server: NetServer): void {
    if (!server.listening && this.#listening.delete(server) && this.#listening.size === 0) this.#events.closed();
  }
}
