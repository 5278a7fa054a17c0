// The WebSocket adapter for NestJS. Only this entry point needs `@nestjs/platform-socket.io`.

import { setTimeout as sleep } from "node:timers/promises";
import { IoAdapter } from "@nestjs/platform-socket.io";
import type { Server, ServerOptions } from "socket.io";
import { type Starling, StarlingError, type StarlingOptions, useStarling } from "./index.js";

export interface StarlingIoAdapterOptions extends StarlingOptions {
  /** The time over which clients move to other workers when the application closes, in ms. Default: 5,000. */
  closeWindow?: number;
}

const INIT_POLL_MS = 10;

/** Resolves when NestJS has run its startup hooks, which may add middleware. NestJS has no event for that. */
async function initialized(app: { isInitialized?: boolean }): Promise<void> {
  while (app.isInitialized === false) await sleep(INIT_POLL_MS, undefined, { ref: false });
}

/** Use it as `app.useWebSocketAdapter(new StarlingIoAdapter(app, { url }))`. */
export class StarlingIoAdapter extends IoAdapter {
  /** Resolves when NestJS has created its server and the worker is linked. */
  readonly starling: Promise<Starling>;
  readonly #app: object;
  readonly #options: StarlingIoAdapterOptions;
  #resolve!: (starling: Promise<Starling>) => void;
  #server: Server | undefined;

  constructor(app: object, options: StarlingIoAdapterOptions) {
    super(app);
    this.#app = app;
    this.#options = options;
    this.starling = new Promise((resolve) => (this.#resolve = resolve));
  }

  override createIOServer(port: number, options?: ServerOptions): Server {
    if (this.#server) {
      const message = "all gateways behind Starling must have the same port and path: separate them by namespace";
      throw new StarlingError("unsupported", message);
    }
    this.#server = super.createIOServer(port, options) as Server;
    const ready = Promise.all([initialized(this.#app), this.#options.ready]);
    this.#resolve(useStarling(this.#server, { ...this.#options, ready }));
    return this.#server;
  }

  /** Moves the clients to other workers before NestJS closes the server. */
  override async close(server: Server): Promise<void> {
    const starling = await this.starling.catch(() => undefined);
    await starling?.close({ window: this.#options.closeWindow });
    await super.close(server);
  }
}
