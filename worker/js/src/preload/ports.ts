// Gives the HTTP server of Socket.IO a free port, whichever the application requests, so that two versions can run.
//
// An application may listen first and attach Socket.IO later. Such a server listens as requested and is moved then. If
// its port is taken, it gets a free one provisionally, and gets the error if Socket.IO turns out to use another server.

import { Server as HttpServer } from "node:http";
import { type AddressInfo, isIPv6, Server } from "node:net";
import { Server as TlsServer } from "node:tls";
import { StarlingError } from "../errors.js";
import { nextTurn } from "../timers.js";

type Listen = (this: Server, ...args: unknown[]) => Server;
/** Returns whether it has handled an `error` or `listening` event, which the application then does not see. */
type Interceptor = (error: NodeJS.ErrnoException | undefined) => boolean;

const listen = Server.prototype.listen as Listen;

export class Ports {
  /** Undefined if the node forwards no requests to its workers. Every server then keeps its port. */
  readonly #free: { host: string; port: number } | undefined;
  readonly #nodePort: number;
  readonly #attached = new WeakMap<Server, Promise<void>>();
  readonly #assigned = new WeakSet<Server>();
  readonly #provisional = new Map<Server, Error>();
  #expectsSocketIo = false;
  #isSettled = false;

  constructor({ STARLING_HTTP_HOST: host, STARLING_HTTP_PORT: port, STARLING_RUN_NODE_PORT: node }: NodeJS.ProcessEnv) {
    this.#nodePort = Number(node);
    if (!host || !node) return;
    this.#free = { host, port: Number(port) };
    const intercepted = (server: Server, args: unknown[]) => this.#listen(server, args);
    (HttpServer.prototype as unknown as { listen: Listen }).listen = function (...args) {
      return intercepted(this, args);
    };
  }

  /** From now on a server whose port is taken may be that of Socket.IO. */
  expectSocketIo(): void {
    this.#expectsSocketIo = true;
  }

  /** Marks a server as that of Socket.IO. Resolves when it listens on its final port. */
  place(server: Server): Promise<void> {
    if (this.#free && server instanceof TlsServer) {
      const message = "under starling run the application must serve plain HTTP: put the certificate into server.tls";
      throw new StarlingError("unsupported", message);
    }
    const placed = this.#attached.get(server) ?? this.#place(server);
    this.#attached.set(server, placed);
    return placed;
  }

  async #place(server: Server): Promise<void> {
    if (!server.listening) await new Promise((resolve) => server.once("listening", resolve));
    // The application's own listeners run first.
    await nextTurn();
    if (this.#free && !this.#assigned.has(server)) await this.#move(server);
    this.#provisional.delete(server);
    if (this.#isSettled) return;
    this.#isSettled = true;
    for (const [other, error] of this.#provisional) {
      if (!this.#attached.has(other)) other.close().emit("error", error);
    }
  }

  #listen(server: Server, args: unknown[]): Server {
    if (this.#isSettled && !this.#attached.has(server)) return listen.apply(server, args);
    const port = Number((args[0] as { port?: unknown } | undefined)?.port ?? args[0]);
    const isNodes = port === this.#nodePort || port === this.#nodePort + 1;
    if (this.#attached.has(server) || isNodes) {
      const message = `listen EADDRINUSE: port ${port} belongs to Starling; select another with starling run --port`;
      if (!this.#attached.has(server))
        this.#provisional.set(server, Object.assign(new Error(message), { code: "EADDRINUSE" }));
      const callback = args.at(-1);
      if (typeof callback === "function") server.once("listening", callback as () => void);
      return this.#assign(server, () => false);
    }
    intercept(server, (error) => {
      const isTaken = error?.code === "EADDRINUSE" || error?.code === "EACCES";
      if (!isTaken || !(this.#attached.has(server) || (this.#expectsSocketIo && !this.#isSettled))) return false;
      this.#provisional.set(server, error);
      this.#assign(server, () => false);
      return true;
    });
    return listen.apply(server, args);
  }

  /** Listens on the supervisor's port or, if that has been taken meanwhile, on any. */
  #assign(server: Server, outcome: Interceptor): Server {
    const { host, port } = this.#free!;
    this.#assigned.add(server);
    // Without a host name, `listen` would have bound the port by the time that it returns.
    server.address = (): AddressInfo => ({ address: host, family: isIPv6(host) ? "IPv6" : "IPv4", port });
    intercept(server, (error) => {
      Reflect.deleteProperty(server, "address");
      if (error?.code !== "EADDRINUSE") return outcome(error);
      intercept(server, outcome);
      listen.call(server, { host, port: 0 });
      return true;
    });
    return listen.call(server, { host, port });
  }

  /** `close` would emit an event, and would wait for the server's connections. */
  #move(server: Server): Promise<void> {
    const internals = server as unknown as { _handle: { close(): void } | null };
    internals._handle?.close();
    internals._handle = null;
    return new Promise((resolve, reject) => {
      this.#assign(server, (error) => {
        if (error) reject(error);
        else resolve();
        return true;
      });
    });
  }
}

/** Passes the server's next `error` or `listening` event to `interceptor` first. */
function intercept(server: Server, interceptor: Interceptor): void {
  const own = Object.getOwnPropertyDescriptor(server, "emit");
  const emit = server.emit.bind(server) as (event: string, ...args: unknown[]) => boolean;
  server.emit = (event: string, ...args: unknown[]) => {
    if (event !== "error" && event !== "listening") return emit(event, ...args);
    if (own) Object.defineProperty(server, "emit", own);
    else Reflect.deleteProperty(server, "emit");
    return interceptor(args[0] as NodeJS.ErrnoException | undefined) || emit(event, ...args);
  };
}
