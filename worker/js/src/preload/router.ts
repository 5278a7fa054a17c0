// Routes the requests that arrive on the private ports of this process.

import { createHash } from "node:crypto";
import { type IncomingMessage, ServerResponse } from "node:http";
import { isIP, type Server, type Socket } from "node:net";
import { prefixOf } from "../engine/path.js";
import { endKeepAlive } from "../hosts/node.js";
import { type Address, isLoopback, reachable } from "./binding.js";
import { relay, relayForCaller } from "./relay.js";
import { hasSetting } from "./settings.js";
import { receiveVisitors } from "./visitors.js";

/** The node sees a client that is relayed from a private port at this address, so no other is relayed. */
const LOCALHOST = /^(::1|(::ffff:)?127\.0\.0\.1)$/;
const ENGINE_QUERY = /[?&]transport=/;

/** The server of Socket.IO. */
export interface Main {
  readonly server: Server;
  readonly requested: Address;
  /** Its private port, while it listens. */
  port(): number | undefined;
}

/** The process's worker. */
export interface SiteWorker {
  readonly io: { readonly engine: { readonly opts: object } };
}

export class Router {
  /** The secret in `Starling-Peer`. */
  readonly token: string;
  readonly #nodeUrl: string | undefined;
  readonly #main: () => Main | undefined;
  readonly #worker: () => SiteWorker | undefined;
  readonly #servers = new Set<Server>();
  readonly #intercepted = new WeakSet<Server>();

  constructor(env: NodeJS.ProcessEnv, main: () => Main | undefined, worker: () => SiteWorker | undefined) {
    this.token = createHash("sha256").update(env.STARLING_RUN!).digest("hex").slice(0, 32);
    this.#nodeUrl = env.STARLING_RUN_NODE_URL;
    this.#main = main;
    this.#worker = worker;
  }

  has(server: Server): boolean {
    return this.#servers.has(server);
  }

  add(server: Server, requested: Address): void {
    this.#servers.add(server);
    const main = this.#main()?.server;
    for (const other of this.#servers) if (main && other !== main) acceptUpgrades(other);
    if (this.#intercepted.has(server)) return;
    this.#intercepted.add(server);
    receiveVisitors(server, {
      token: this.token,
      requested,
      isActive: () => this.has(server),
      reroute: (event, args, isForwarded) =>
        isForwarded ? this.#toMain(server, event, args) : this.#fromStranger(requested, args),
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

  /** Where pages and Socket.IO have a server each, the node sends the requests of both to that of the pages. */
  #toMain(server: Server, event: string, args: unknown[]): boolean {
    const [main, { headers }] = [this.#main(), args[0] as IncomingMessage];
    if (!main || main.server === server || !headers.host?.endsWith(`:${main.requested.port}`)) return false;
    return main.server.emit(event, ...args);
  }

  /** In a cluster of nodes a private port is open on all interfaces, whichever the application has requested. */
  #fromStranger({ host, port }: Address, args: unknown[]): boolean {
    const [{ io } = {}, { socket, url = "" }] = [this.#worker(), args[0] as IncomingMessage];
    if (hasSetting("own_ports") && socket.localPort === port) return this.#fromEarlyConnection(args);
    const local = socket.localAddress?.replace(/^::ffff:/, "");
    const path = (io?.engine.opts as { path?: string } | undefined)?.path;
    const isEngines = path !== undefined && url.startsWith(path) && ENGINE_QUERY.test(url);
    const nodeUrl = isEngines && LOCALHOST.test(socket.remoteAddress ?? "") ? this.#nodeUrl : undefined;
    const isRestricted = isLoopback(host) || (isIP(host ?? "") > 0 && reachable(host) === host && host !== local);
    if (local && !isLoopback(local) && isRestricted) return Boolean(socket.destroy());
    if (!nodeUrl) return false;
    relay(nodeUrl, args);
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

/** Without a listener, Node.js would treat an upgrade for the other server as an ordinary request. */
function acceptUpgrades(server: Server): void {
  if (server.listenerCount("upgrade") > 0) return;
  server.on("upgrade", (_request, socket: Socket) => server.listenerCount("upgrade") > 1 || socket.destroy());
}
