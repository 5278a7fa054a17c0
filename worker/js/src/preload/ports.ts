// Intercepts `listen`, and passes a server's address between this process and the node.
//
// An HTTP server opens its port only after the code that follows `listen`, which often attaches Socket.IO. A server
// whose port is taken listens on a private one provisionally, because the node may hold that port for it.
//
// Invariants:
// - The node listens for this process at one address at most, and never for a server that only tests if a port is free.
// - The application's errors come from a real attempt to listen, so they are the same as without Starling.

import cluster from "node:cluster";
import { Server as HttpServer } from "node:http";
import { Server } from "node:net";
import { performance, sleep } from "../timers.js";
import { Binding, emitSoon, type Failure, type Listen, requestsTcpPort, stockListen } from "./binding.js";
import { followCertificate, resumeTls } from "./https.js";
import { ListenerTransfer } from "./listener_transfer.js";
import type { PortState, Requests } from "./requests.js";

/**
 * How long to wait for the application's other processes to give up a shared port, so that the node can listen on it.
 */
const SIBLINGS_MS = 30_000;
const RETRY_MS = 50;
/**
 * The first unprivileged port. An HTTP server normally binds only after the code that follows `listen` has run. By
 * default a lower port is bound at once, because that code may drop the process's privileges.
 */
const UNPRIVILEGED = 1024;

export interface PortRules {
  /**
   * Whether the node will most likely take over the server's port. The server then should not open that port at all.
   */
  isExpected(server: Server): boolean;
  /** The server listens. The application gets that event when the promise has resolved. */
  listening(binding: Binding): Promise<void>;
  /**
   * Called with an unexpected error of Starling's own code. Resolves when the node has given up this process's
   * addresses.
   */
  failed(error: unknown): Promise<unknown>;
}

export class Ports {
  /** The interface of private ports. */
  readonly host: string;
  /**
   * The port that the node was already listening on for the application when this process started, as after a restart.
   */
  readonly #inherited: number;
  readonly #hasOtherSlots: boolean;
  readonly #requests: Requests;
  readonly #rules: PortRules;
  readonly #transfer: ListenerTransfer;
  readonly #known = new WeakMap<Server, Binding>();
  readonly #open = new Set<Binding>();
  /** The port on which the node listens for this process. */
  #published: number | undefined;

  constructor(env: NodeJS.ProcessEnv, requests: Requests, rules: PortRules) {
    this.host = env.STARLING_HTTP_HOST!;
    this.#inherited = Number(env.STARLING_RUN_OWN_PORT);
    this.#hasOtherSlots = Number(env.STARLING_RUN_PROCESSES) > 1;
    this.#requests = requests;
    this.#rules = rules;
    this.#transfer = new ListenerTransfer(env);
    const intercepted = (server: Server, args: unknown[]) => this.#listen(server, args);
    (Server.prototype as { listen: Listen }).listen = function (...args) {
      return intercepted(this, args);
    };
  }

  /** The servers that listen on a TCP port. */
  get bindings(): Binding[] {
    return [...this.#open].filter(({ server }) => server.listening);
  }

  /** Whether the server listens on a TCP port, or is about to. */
  isOpen(server: Server): boolean {
    return this.#known.get(server)?.isOpen ?? false;
  }

  /**
   * Whether the server requests the port that the node was already holding for the application when this process
   * started.
   */
  isInherited({ requested }: Binding): boolean {
    return requested.port === this.#inherited;
  }

  hasPublished(port: number): boolean {
    return this.#published === port;
  }

  /**
   * Finds out from the supervisor whether the node listens on the port that a server has found in use. Retries while
   * another process of the application may be about to pass that port to the node.
   */
  async stateOf({ requested: { port } }: Binding): Promise<PortState> {
    const mayBeAtSibling = this.#hasOtherSlots && !this.#inherited;
    const isUndecided = (state: PortState) => state === "free" && mayBeAtSibling && !this.#published;
    return repeatWhile(isUndecided, () => this.#requests.stateOf(port));
  }

  /**
   * Makes the node listen at the server's address, and moves the server to a private port. Resolves to the reason if
   * the node cannot listen there.
   */
  async publish(binding: Binding): Promise<string | undefined> {
    const hasSiblings = this.#hasOtherSlots || (cluster.isWorker && !binding.options.exclusive);
    await this.#passListener(binding);
    const failure = await repeatWhile<string | undefined>(
      (reason) => hasSiblings && /in use/.test(reason ?? ""),
      () => this.#requests.listen(binding, () => this.#vacate(binding)),
    ).finally(() => this.#transfer.end());
    if (failure) return failure;
    this.#published = binding.requested.port;
    followCertificate(binding.server, (credentials) => this.#requests.certificate(credentials));
    return undefined;
  }

  async release(port: number): Promise<void> {
    if (this.hasPublished(port)) this.#published = undefined;
    await this.#requests.release(port);
  }

  /**
   * Moves a listening server to a private port. New connections to its old port wait until `publish` passes that port
   * to the node.
   */
  async divert(binding: Binding): Promise<void> {
    await this.#passListener(binding);
    await this.#vacate(binding);
  }

  async #passListener({ isDiverted, server }: Binding): Promise<void> {
    if (!isDiverted && server.listening) await this.#transfer.begin(server);
  }

  async #vacate(binding: Binding): Promise<void> {
    if (binding.isDiverted || !binding.server.listening) return;
    const failure = await binding.divert(this.host);
    if (failure) throw failure;
  }

  /** Moves a server from its private port back to the address passed to `listen`. Emits `error` on it if that fails. */
  async restore(binding: Binding): Promise<void> {
    await this.#transfer.end();
    if (!binding.isDiverted || !binding.server.listening) return;
    const failure = await binding.bindAsRequested();
    if (failure) this.#fail(binding, failure);
  }

  #listen(server: Server, args: unknown[]): Server {
    if (server.listening) return stockListen.apply(server, args);
    if (!requestsTcpPort(args)) {
      this.#open.delete(this.#known.get(server)!);
      resumeTls(server);
      return stockListen.apply(server, args);
    }
    const binding = this.#bindingOf(server);
    if (typeof args.at(-1) === "function") server.once("listening", args.pop() as () => void);
    binding.request(args);
    const { host, port } = binding.requested;
    const mayDivert = port > 0 && !this.bindings.some((other) => other.requested.port === port);
    const waits = (server instanceof HttpServer && port >= UNPRIVILEGED) || this.#isExpected(binding);
    const bound = mayDivert && waits ? this.#bindAfterCaller(binding) : binding.bindAsRequested();
    // Make `server.address()` valid before the deferred bind, because for a `listen` without a host Node.js does so as
    // soon as the call returns.
    if (mayDivert && !host && !server.listening && !cluster.isWorker) binding.reportRequested(this.host);
    this.#open.add(binding);
    this.#finish(binding, bound, mayDivert)
      .catch((error: unknown) => this.#listenAsStock(binding, error))
      .catch((error: unknown) => this.#fail(binding, error));
    return server;
  }

  /**
   * Whether the server should listen on a private port without first trying the requested one, because the node will
   * serve that port. This includes a `node:cluster` child whose port the node already holds: after a failed attempt to
   * bind, the child could not share the port with its siblings later.
   */
  #isExpected(binding: Binding): boolean {
    return this.#rules.isExpected(binding.server) || (cluster.isWorker && this.isInherited(binding));
  }

  async #bindAfterCaller(binding: Binding): Promise<Failure> {
    const failure = await binding.park(this.host);
    if (failure || !binding.server.listening) return failure;
    return this.#isExpected(binding) ? binding.divert(this.host) : binding.bindAsRequested();
  }

  #bindingOf(server: Server): Binding {
    const known = this.#known.get(server);
    if (known) return known;
    const binding = new Binding(server);
    this.#known.set(server, binding);
    server.on("close", () => binding.isOpen || this.#open.delete(binding));
    return binding;
  }

  async #finish(binding: Binding, bound: Promise<Failure>, mayDivert: boolean): Promise<void> {
    let failure = await bound;
    if (mayDivert && failure?.code === "EADDRINUSE") failure = await binding.park(this.host);
    if (failure) throw failure;
    await binding.resolve().catch(() => this.restore(binding));
    if (binding.server.listening) await this.#rules.listening(binding);
    if (binding.server.listening) binding.announce();
  }

  /**
   * After an error of Starling's own code, lets the server listen as it would without Starling. An error with a `code`
   * is rethrown, because it comes from Node.js and would have occurred anyway.
   */
  async #listenAsStock(binding: Binding, error: unknown): Promise<void> {
    if ((error as Failure)?.code) throw error;
    await this.#rules.failed(error);
    const failure = binding.server.listening ? undefined : await binding.bindAsRequested();
    if (failure) throw failure;
    binding.announce();
  }

  #fail(binding: Binding, error: unknown): void {
    this.#open.delete(binding);
    emitSoon(binding.server, "error", error);
  }
}

async function repeatWhile<T>(isUndecided: (result: T) => boolean, attempt: () => Promise<T>): Promise<T> {
  const deadline = performance.now() + SIBLINGS_MS;
  for (;;) {
    const result = await attempt();
    if (!isUndecided(result) || performance.now() > deadline) return result;
    await sleep(RETRY_MS);
  }
}
