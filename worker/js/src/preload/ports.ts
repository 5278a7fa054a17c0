// Intercepts `listen`, so that the application's server can get a private port and two of its versions can run.
//
// Which server that is may become known only later. Until then, one whose port is taken gets a private port
// provisionally. It gets its error when the application turns out to use another.

import { Server } from "node:net";
import { passesConnections } from "../hosts/node.js";
import type { Address, Failure, Listen } from "./binding.js";
import { addressIn, Binding, emitSoon, isLoopback, servesPlainHttp, stockListen } from "./binding.js";

const UNAVAILABLE = new Set<string | undefined>(["EADDRINUSE", "EACCES", "EADDRNOTAVAIL"]);

export interface PortRules {
  /** Whether the server may be the one that visitors use. */
  isCandidate(server: Server, requested: Address): boolean;
  /** Whether it is so likely to be that one that it should never have the requested port. */
  isExpected(server: Server): boolean;
  /** The server listens. The application gets that event when the promise has resolved. */
  listening(binding: Binding): Promise<void>;
}

export class Ports {
  /** The interface of private ports. */
  readonly host: string;
  /** The value of PORT. */
  readonly #assigned: number;
  readonly #node: number;
  /** The port that an earlier process has requested, and on which the node listens. */
  readonly #own: number;
  readonly #rules: PortRules;
  readonly #bindings = new Map<Server, Binding>();
  #expectsSocketIo = false;

  constructor(env: NodeJS.ProcessEnv, rules: PortRules) {
    this.host = env.STARLING_HTTP_HOST!;
    this.#assigned = Number(env.STARLING_HTTP_PORT);
    this.#node = Number(env.STARLING_RUN_NODE_PORT);
    this.#own = Number(env.STARLING_RUN_OWN_PORT);
    this.#rules = rules;
    const intercepted = (server: Server, args: unknown[]) => this.#listen(server, args);
    (Server.prototype as { listen: Listen }).listen = function (...args) {
      return intercepted(this, args);
    };
  }

  /** The servers that listen. */
  get bindings(): Binding[] {
    return [...this.#bindings.values()].filter(({ server }) => server.listening);
  }

  /** From now on a server whose port is taken may be that of Socket.IO. */
  expectSocketIo(): void {
    this.#expectsSocketIo = true;
  }

  /** Whether a server that requests this address evidently expects the node's visitors. */
  isPublic({ host, port }: Address): boolean {
    return port === this.#assigned || (port === this.#node && !isLoopback(host));
  }

  /** As `isPublic`, or the application has served there before. */
  isKnown(requested: Address): boolean {
    return this.isPublic(requested) || requested.port === this.#own;
  }

  /** Whether no process has served on a port of its own yet. */
  get isFirstStart(): boolean {
    return !this.#own;
  }

  /** The address at which the node should listen in the place of a server. */
  ownAddress({ host, port }: Address): Address {
    return { host, port: port === this.#assigned ? 0 : port };
  }

  /** Moves a server that listens to a private port. */
  async divert(binding: Binding): Promise<void> {
    if (binding.isDiverted || !binding.server.listening) return;
    const failure = await binding.divert(this.host, binding.requested.port > 0 ? 0 : (binding.port ?? 0));
    if (failure) throw failure;
  }

  /** Gives a server that is not the application's the address that it has requested, or else the error. */
  async restore(binding: Binding): Promise<void> {
    if (!binding.isDiverted) return;
    const failure = await binding.bindAsRequested();
    if (failure && this.#isNodes(binding.requested.port))
      failure.message += "; that port belongs to Starling: select another with starling run --port";
    if (failure) emitSoon(binding.server, "error", failure);
  }

  #isNodes(port: number): boolean {
    return port === this.#node || port === this.#node + 1;
  }

  #listen(server: Server, args: unknown[]): Server {
    const requested = addressIn(args);
    const { port } = requested;
    // An application may test with a TCP server whether its port is free.
    const mayServe = servesPlainHttp(server) || passesConnections(server) || port === this.#own;
    if (!mayServe || server.listening || !this.#rules.isCandidate(server, requested))
      return stockListen.apply(server, args);
    const binding = this.#bindings.get(server) ?? new Binding(server);
    this.#bindings.set(server, binding);
    if (typeof args.at(-1) === "function") server.once("listening", args.pop() as () => void);
    binding.request(args);
    const isPrivate = this.isKnown(requested) || this.#isNodes(port) || (port > 0 && this.#rules.isExpected(server));
    const bound = isPrivate ? binding.divert(this.host, port === this.#assigned ? port : 0) : binding.bindAsRequested();
    this.#finish(binding, bound).catch((error: unknown) => emitSoon(server, "error", error));
    return server;
  }

  async #finish(binding: Binding, bound: Promise<Failure>): Promise<void> {
    let failure = await bound;
    if (this.#expectsSocketIo && UNAVAILABLE.has(failure?.code)) failure = await binding.divert(this.host, 0);
    if (failure) throw failure;
    await this.#rules.listening(binding);
    if (binding.server.listening) binding.announce();
  }
}
