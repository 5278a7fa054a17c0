// Routes the requests that arrive on the private ports of this process.

import { createHash } from "node:crypto";
import { type IncomingMessage, ServerResponse } from "node:http";
import type { Server } from "node:net";
import { prefixOf } from "../engine/path.js";
import { endKeepAlive } from "../hosts/node.js";
import type { Address } from "./binding.js";
import { relay, relayForCaller } from "./relay.js";
import { receiveVisitors } from "./visitors.js";

/** The node sees a client that is relayed from a private port at this address, so no other is relayed. */
const LOCALHOST = /^(::1|(::ffff:)?127\.0\.0\.1)$/;
const ENGINE_QUERY = /[?&]transport=/;

/** The process's worker. */
export interface SiteWorker {
  readonly io: { readonly engine: { readonly opts: object } };
}

export class Router {
  /** The secret in `Starling-Peer`. */
  readonly token: string;
  readonly #nodeUrl: string | undefined;
  readonly #worker: () => SiteWorker | undefined;
  readonly #servers = new Set<Server>();
  readonly #intercepted = new WeakSet<Server>();

  constructor(env: NodeJS.ProcessEnv, worker: () => SiteWorker | undefined) {
    this.token = createHash("sha256").update(env.STARLING_RUN!).digest("hex").slice(0, 32);
    this.#nodeUrl = env.STARLING_RUN_NODE_URL;
    this.#worker = worker;
  }

  add(server: Server, requested: Address): void {
    this.#servers.add(server);
    if (this.#intercepted.has(server)) return;
    this.#intercepted.add(server);
    receiveVisitors(server, {
      token: this.token,
      requested,
      isActive: () => this.#servers.has(server),
      reroute: (args) => this.#fromOutsideNode(requested, args),
    });
  }

  /** Leaves the connections of a server that listens by itself again as they are. */
  remove(server: Server): void {
    this.#servers.delete(server);
  }

  /** Passes a request for the worker's engine to the node, with its caller's address. Returns whether it could. */
  relay(args: unknown[]): boolean {
    const options = this.#worker()?.io.engine.opts;
    return Boolean(options && this.#nodeUrl && relayForCaller(this.#nodeUrl, prefixOf(options), args));
  }

  /** Passes an Engine.IO request that has bypassed the node on to the node. Returns whether it did. */
  #fromOutsideNode({ port }: Address, args: unknown[]): boolean {
    const { socket, url = "" } = args[0] as IncomingMessage;
    if (socket.localPort === port) return this.#fromEarlyConnection(args);
    const path = (this.#worker()?.io.engine.opts as { path?: string } | undefined)?.path;
    const isEngines = path !== undefined && url.startsWith(path) && ENGINE_QUERY.test(url);
    if (!isEngines || !this.#nodeUrl || !LOCALHOST.test(socket.remoteAddress ?? "")) return false;
    relay(this.#nodeUrl, args);
    return true;
  }

  /** The server has accepted this connection before the node took its port. It ends after the response to a page. */
  #fromEarlyConnection(args: unknown[]): boolean {
    const [{ url = "", socket }, output] = args as [IncomingMessage, unknown];
    const options = this.#worker()?.io.engine.opts;
    const isEngines = options !== undefined && url.startsWith(prefixOf(options)) && ENGINE_QUERY.test(url);
    if (output instanceof ServerResponse) endKeepAlive(output);
    if (!isEngines || this.relay(args)) return isEngines;
    // The client reconnects after an error. The one for Node.js would ignore the reset of a poll.
    if (output instanceof ServerResponse) output.writeHead(503).end();
    else socket.destroy();
    return true;
  }
}
