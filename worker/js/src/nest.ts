// The WebSocket adapter for NestJS. Only this entry point needs `@nestjs/platform-socket.io`.

import { IoAdapter } from "@nestjs/platform-socket.io";
import type { Server, ServerOptions, Socket } from "socket.io";
import { createWorker } from "./create.js";
import { type Connection, connectionOf } from "./engine/connection.js";
import { StarlingError } from "./errors.js";
import { sleep } from "./timers.js";
import type { Starling, StarlingOptions } from "./types.js";

export interface StarlingIoAdapterOptions extends StarlingOptions {
  /** The time over which clients move to other workers when the application closes, in ms, as in `close`. */
  closeWindow?: number;
}

const INIT_POLL_MS = 10;

/** Resolves when NestJS has run its startup hooks, which may add middleware. NestJS has no event for that. */
async function initialized(app: { isInitialized?: boolean }): Promise<void> {
  while (app.isInitialized === false) await sleep(INIT_POLL_MS, undefined, { ref: false });
}

type Gateway = Partial<Record<"handleConnection" | "handleDisconnect", (...args: unknown[]) => unknown>>;

interface NestInternals {
  container?: { getModules(): Map<unknown, { providers: Map<unknown, { instance: unknown; metatype: unknown }> }> };
}

/** NestJS discards what a gateway's `handleConnection` and `handleDisconnect` return, but a move must wait for it. */
function watchGateways({ container }: NestInternals): void {
  const { getMetadata } = Reflect as { getMetadata?: (key: string, target: unknown) => unknown };
  const providers = [...(container?.getModules().values() ?? [])].flatMap((module) => [...module.providers.values()]);
  for (const { instance, metatype } of providers) {
    if (!instance || typeof metatype !== "function" || !getMetadata?.("websockets:is_gateway", metatype)) continue;
    const gateway = instance as Gateway;
    for (const name of ["handleConnection", "handleDisconnect"] as const) {
      const original = gateway[name];
      if (!original) continue;
      gateway[name] = (...args) => {
        const result = original.apply(gateway, args);
        // The application's tests may call the method with a stand-in for the socket.
        (args[0] as { conn?: Partial<Connection> } | undefined)?.conn?.work?.watch(result);
        return result;
      };
    }
  }
}

/** Use it as `app.useWebSocketAdapter(new StarlingIoAdapter(app, { url }))`. */
export class StarlingIoAdapter extends IoAdapter {
  /** Resolves when NestJS has created its server and the worker is linked. */
  readonly starling: Promise<Starling>;
  readonly #app: object;
  readonly #options: StarlingIoAdapterOptions;
  #resolve!: (starling: Promise<Starling>) => void;
  #server: Server | undefined;
  #worker: Starling | undefined;

  constructor(app: object, options: StarlingIoAdapterOptions = {}) {
    super(app);
    this.#app = app;
    this.#options = options;
    this.starling = new Promise((resolve) => (this.#resolve = resolve));
    // NestJS closes its adapters only after `onModuleDestroy`, where applications close what their handlers use. It has
    // no earlier hook, and its application is a proxy that ignores assignments.
    const original = (Object.getPrototypeOf(app) as { callDestroyHook?: () => Promise<void> }).callDestroyHook;
    if (!original) return;
    const stop = () => this.#stop();
    Object.defineProperty(app, "callDestroyHook", {
      configurable: true,
      async value(this: object) {
        await stop();
        await original.call(this);
      },
    });
  }

  override createIOServer(port: number, options?: ServerOptions): Server {
    if (this.#server) {
      const message = "all gateways behind Starling must have the same port and path: separate them by namespace";
      throw new StarlingError("unsupported", message);
    }
    this.#server = super.createIOServer(port, options) as Server;
    watchGateways(this.#app);
    const ready = Promise.all([initialized(this.#app), this.#options.ready]);
    const worker = (this.#worker = createWorker(this.#server, this.#options));
    this.#resolve(worker.start(this.#options.connectTimeout, ready).then(() => worker));
    return this.#server;
  }

  /** NestJS runs handlers through RxJS, which hides from the socket that they are still running. */
  override bindMessageHandlers(...[socket, handlers, transform]: Parameters<IoAdapter["bindMessageHandlers"]>): void {
    const { work } = connectionOf(socket as unknown as Socket);
    const track = (handler: (typeof handlers)[number]) => ({
      ...handler,
      callback: (...args: unknown[]) => work.track(handler.callback(...args)) as Promise<unknown>,
    });
    super.bindMessageHandlers(socket, handlers.map(track), transform);
  }

  override async close(server: Server): Promise<void> {
    await this.#stop();
    await super.close(server);
  }

  /** Moves the clients to other workers, and waits for the handlers that are still running. */
  async #stop(): Promise<void> {
    await this.#worker?.close({ window: this.#options.closeWindow });
  }
}
