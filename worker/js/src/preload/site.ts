// Decides which HTTP servers of this process get the node's visitors.
//
// The first server of Socket.IO that listens gets the handshakes. It also gets the pages, unless another listens on the
// port in PORT. Before that, a server without Socket.IO gets the pages if it is evidently the application's.
//
// Invariant: a server gets no visitor before the supervisor has granted this process's claim.

import cluster from "node:cluster";
import { type AddressInfo, isIPv6, type Server } from "node:net";
import { Server as TlsServer } from "node:tls";
import { StarlingError, warningPrinter } from "../errors.js";
import { nextTurn, sleep } from "../timers.js";
import { deferred } from "../wait.js";
import { type Address, asSeenAt, type Binding, isLoopback, reachable, servesPlainHttp } from "./binding.js";
import type { Claim, ClaimRequest } from "./claim.js";
import { decisionQueue } from "./decisions.js";
import { Handoff } from "./handoff.js";
import { Ports } from "./ports.js";
import { type Main, Router, type SiteWorker } from "./router.js";

/** How long a server that may not be the application's leaves a more likely one to listen. */
const GRACE_MS = 5000;
const NOT_THE_FIRST =
  "another Socket.IO or HTTP server of this command already gets the visitors. If this process should get them, " +
  "start the other program without the variable STARLING_RUN";
const SKIPPED =
  "the node passes visitors directly to the children of this cluster, so the primary's connection listener does " +
  "not see them: if it checks anything, move that into the children";
const KEEP_ADDRESS = "Use starling start, which keeps the application's address";

export class Site {
  readonly router: Router;
  readonly ports: Ports;
  readonly handoff: Handoff;
  readonly #claim: Claim;
  readonly #worker: () => SiteWorker | undefined;
  readonly #isDevelopment: boolean;
  /** The interface of the node's client port. */
  readonly #nodeHost: string | undefined;
  readonly #report = warningPrinter();
  readonly #attached = new Map<Server, { placed: Promise<void>; resolve(): void }>();
  #main: Main | undefined;
  #isBystander = false;
  readonly #decide = decisionQueue(() => this.#isBystander);

  constructor(env: NodeJS.ProcessEnv, claim: Claim, worker: () => SiteWorker | undefined) {
    this.router = new Router(env, () => this.#main, worker);
    this.#claim = claim;
    this.#worker = worker;
    this.#isDevelopment = Boolean(env.STARLING_RUN_DEVELOPMENT);
    this.#nodeHost = env.STARLING_RUN_NODE_HOST;
    this.ports = new Ports(env, {
      isCandidate: (server, requested) =>
        !this.#isBystander && (!this.#main || this.#main.server === server || this.#takesPages(requested)),
      isExpected: (server) => this.#attached.has(server) && !this.#isNested,
      listening: (binding) => this.#listening(binding),
    });
    this.handoff = new Handoff(this.ports, (binding, isGuarded) => this.#replacePrimary(binding, isGuarded));
  }

  /** The server that gets the handshakes. */
  get server(): Server | undefined {
    return this.#main?.server;
  }

  /** Whether that server has requested the public port. */
  get isCertain(): boolean {
    return Boolean(this.#main && this.ports.isPublic(this.#main.requested));
  }

  get servesPages(): boolean {
    return this.ports.bindings.some(({ server }) => this.router.has(server));
  }

  /** The private port for pages. */
  get port(): number | undefined {
    const other = this.ports.bindings.find((it) => this.router.has(it.server) && this.#takesPages(it.requested));
    return other?.port ?? this.#main?.port();
  }

  /** A visitor's address as the server of the handshakes would report it. */
  peerOf(address: string): string {
    return this.#main ? asSeenAt(this.#main.requested, address) : address;
  }

  /** Marks a server as one of Socket.IO. Resolves when it listens on its final port, if this is the application. */
  place(server: Server): Promise<void> {
    const known = this.#attached.get(server);
    if (known) return known.placed;
    const { promise, resolve } = deferred<void>();
    // The application's own listeners run first.
    const placed = promise.then(() => nextTurn());
    this.#attached.set(server, { placed, resolve });
    if (!this.#isNested) this.#claim.intend();
    if (cluster.isWorker) void this.#awaitHandoff(server);
    const listening = () => {
      const binding = this.ports.bindings.find((each) => each.server === server);
      void (binding ? this.#listening(binding) : this.#decide(() => this.#unbound(server)));
    };
    if (server.listening) void nextTurn().then(listening);
    else server.once("listening", listening);
    return placed;
  }

  /** A process that calls `useStarling` itself is meant to be a worker. */
  get #isNested(): boolean {
    return this.#claim.isNested && !this.#worker();
  }

  #takesPages(requested: Address): boolean {
    return this.ports.isPublic(requested) && !this.isCertain;
  }

  async #listening(binding: Binding): Promise<void> {
    if (this.handoff.offer(binding) || !servesPlainHttp(binding.server)) return;
    const [isAttached, isKnown] = [this.#attached.has(binding.server), this.ports.isKnown(binding.requested)];
    const decide = () => this.#decide(() => this.#consider(binding));
    if (isAttached && (isKnown || !this.#isNested)) return void (await decide());
    // The application may attach Socket.IO when it gets the event.
    void (isKnown ? nextTurn() : sleep(GRACE_MS, undefined, { ref: false })).then(decide);
  }

  async #consider(binding: Binding): Promise<void> {
    const { server, requested } = binding;
    if (!server.listening) return;
    const attached = this.#attached.get(server);
    if (!attached) return this.#considerPages(binding);
    if (!this.#main) {
      // The server with the public port wins, also if it has begun to listen a moment later.
      const best = this.ports.bindings.find((it) => this.#attached.has(it.server) && this.ports.isPublic(it.requested));
      if (best && !this.ports.isPublic(requested)) await this.#consider(best);
    }
    if (!this.#main) {
      if (!(await this.#request(requested))) return this.#standBy(requested);
      this.#reportUnixSocket(server);
      await this.ports.divert(binding);
      await this.#settle({ server, requested, port: () => binding.port });
    }
    attached.resolve();
  }

  async #considerPages(binding: Binding): Promise<void> {
    const { server, requested } = binding;
    if (this.#main) return this.#takesPages(requested) ? this.#publish(server, requested) : undefined;
    const isKnown = this.ports.isKnown(requested);
    if (Object.keys(cluster.workers ?? {}).length > 0 || !(isKnown || this.#isOnlyCandidate(binding))) return;
    // A guess leaves the server where it is, and another program of the command can still claim the visitors.
    const strength = isKnown ? "serving" : "guess";
    const host = reachable(binding.isDiverted ? this.ports.host : (server.address() as AddressInfo | null)?.address);
    if (!binding.port) return;
    this.#publish(server, requested);
    const address = `${isIPv6(host) ? `[${host}]` : host}:${binding.port}`;
    if (!(await this.#request(requested, { strength, pages: [address, this.router.token] }))) return this.#standBy();
    server.once("close", () => {
      if (!this.#main && this.ports.bindings.length === 0) void this.#request(requested, { strength });
    });
  }

  /** A server on loopback may be private, so it gets visitors only from a node that is set up for development. */
  #isOnlyCandidate({ requested: { host, port } }: Binding): boolean {
    const isOnly = this.ports.isFirstStart && this.ports.bindings.length === 1 && !cluster.isWorker;
    return isOnly && !this.#isNested && port > 0 && (this.#isDevelopment || reachable(host) !== host);
  }

  async #replacePrimary(binding: Binding, isGuarded: boolean): Promise<boolean> {
    if (isGuarded) this.#report(new StarlingError("guard_skipped", SKIPPED));
    await this.ports.divert(binding);
    for (const other of this.ports.bindings) if (other !== binding) await this.ports.restore(other);
    return true;
  }

  async #awaitHandoff(server: Server): Promise<void> {
    await this.handoff.receives(server);
    const requested = await this.handoff.address();
    await this.#decide(() => this.#handed(server, requested));
  }

  /** Serves the connections that the primary of a `cluster` would hand to `server`. */
  async #handed(server: Server, requested: Address): Promise<void> {
    if (this.#main) return void (await this.#request(this.#main.requested, { own: this.ports.ownAddress(requested) }));
    if (!(await this.#request(requested))) return this.#standBy(requested);
    const port = await this.handoff.open(server);
    await this.#settle({ server, requested, port: () => port });
    this.#attached.get(server)!.resolve();
  }

  /** A server of Socket.IO listens without having passed `Ports`. */
  async #unbound(server: Server): Promise<void> {
    if (this.#main) return this.#attached.get(server)!.resolve();
    await sleep(this.#isNested ? GRACE_MS : 0);
    if (!(await this.#request({ host: undefined, port: 0 }))) return this.#standBy();
    if (server instanceof TlsServer) {
      const message = "under starling run the application must serve plain HTTP: put the certificate into server.tls";
      throw new StarlingError("unsupported", message);
    }
    const port = () => (server.address() as AddressInfo | null)?.port;
    await this.#settle({ server, requested: { host: undefined, port: 0 }, port });
    this.#attached.get(server)!.resolve();
  }

  async #settle(main: Main): Promise<void> {
    const { server, requested } = (this.#main = main);
    this.#publish(server, requested);
    await this.#request(requested, { own: requested.port > 0 ? this.ports.ownAddress(requested) : undefined });
    const others = this.ports.bindings.filter((it) => it.server !== server && !this.#takesPages(it.requested));
    await Promise.all(others.map((binding) => this.ports.restore(binding)));
  }

  /** Lets a server get the node's visitors. */
  #publish(server: Server, requested: Address): void {
    if (!this.router.has(server) && isLoopback(requested.host) && this.#nodeHost && !isLoopback(this.#nodeHost)) {
      const change = `the application listens on loopback (${requested.host}), but the node serves it on ${this.#nodeHost}`;
      this.#report(new StarlingError("guard_skipped", `${change}, past any proxy on this machine. ${KEEP_ADDRESS}`));
    }
    this.router.add(server, requested);
  }

  #reportUnixSocket(server: Server): void {
    const path = server.address();
    if (typeof path !== "string") return;
    const change = `starling run closes the Unix socket ${path}, and serves the application on the node's port instead`;
    this.#report(new StarlingError("guard_skipped", `${change}. ${KEEP_ADDRESS}`));
  }

  /** Leaves this process as it would be without Starling. `requested` is the address of its Socket.IO server. */
  async #standBy(requested?: Address): Promise<void> {
    if (requested && !this.#claim.isNested) {
      const error = new StarlingError("unsupported", NOT_THE_FIRST);
      if (this.ports.isPublic(requested)) throw error;
      this.#report(error);
    }
    this.#isBystander = true;
    await Promise.all(this.ports.bindings.map((binding) => this.ports.restore(binding)));
  }

  async #request(requested: Address, details?: Partial<ClaimRequest>): Promise<boolean> {
    const strength = this.#isNested && !this.ports.isKnown(requested) ? "nested" : "serving";
    const isWorker = Boolean(this.#worker());
    return (await this.#claim.request({ strength, port: requested.port, isWorker, ...details })) || isWorker;
  }
}
