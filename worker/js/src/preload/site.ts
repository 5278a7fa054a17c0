// Decides which HTTP server of this process hands its address over to the node.
//
// That is the first listening server whose Socket.IO server can be a worker. After a restart, until there is one, the
// node forwards ordinary HTTP requests ("pages") to the server that requests the port which the node still holds. Every
// other server listens as it would without Starling.
//
// Invariant: the preload makes a Socket.IO server a worker only after the node has its address.

import cluster from "node:cluster";
import type { Server as NetServer } from "node:net";
import type { Server } from "socket.io";
import { prefixOf } from "../engine/path.js";
import { exitWith, StarlingError } from "../errors.js";
import { nextTurn, sleep } from "../timers.js";
import { deferred, until } from "../wait.js";
import { Attachments } from "./attachments.js";
import { type Address, asSeenAt, type Binding } from "./binding.js";
import type { Claim, ClaimRequest } from "./claim.js";
import { decisionQueue } from "./decisions.js";
import { holdClients } from "./early_clients.js";
import { Handoff } from "./handoff.js";
import { reportInspector } from "./inspector.js";
import {
  type Attachment,
  BUNDLED,
  hasBundledEngine,
  obstacleInHandoff,
  obstacleInListener,
  obstacleInServer,
  OWN_DISTRIBUTOR,
} from "./obstacles.js";
import { Ports } from "./ports.js";
import type { Requests } from "./requests.js";
import { Router, type SiteWorker } from "./router.js";
import { checkSideServer, requireBroadcasts } from "./side_server.js";
import { failureOf } from "./stock_process.js";

/**
 * A server that listens for longer than this is in real use, and was not opened only to test whether its port is free.
 */
const PROBE_MS = 500;
/** The longest that Socket.IO clients of an already listening server are delayed while it becomes a worker. */
const TAKEOVER_MS = 10_000;

/** The HTTP server that has Socket.IO attached, and whose address the node has taken over. */
interface Main {
  readonly server: NetServer;
  readonly requested: Address;
  /** The private port on which the server now listens. Undefined while it is closed. */
  port(): number | undefined;
}

type ServerWorker = SiteWorker & { readonly io: Server };

export class Site {
  readonly router: Router;
  readonly handoff: Handoff;
  readonly #ports: Ports;
  readonly #claim: Claim;
  readonly #requests: Requests;
  readonly #worker: () => ServerWorker | undefined;
  /**
   * The port in the node's `server.listen` setting, if there is one. The node never gives it back to the application.
   */
  readonly #nodePort: number;
  readonly #attachments = new Attachments();
  readonly #placements = new WeakMap<NetServer, { promise: Promise<void>; resolve(): void }>();
  /**
   * The HTTP servers with Socket.IO for which it is decided, since their last `listen`, whether the node takes over
   * their address.
   */
  readonly #decided = new WeakSet<NetServer>();
  /** The HTTP servers with Socket.IO whose addresses the node has not taken over. */
  readonly #passedOver = new WeakSet<NetServer>();
  #main: Main | undefined;
  #pages: Binding | undefined;
  /** The reason why the application's Socket.IO server, which has no HTTP server, cannot become a worker. */
  #unattached: string | undefined;
  /** The description of the unexpected error after which this process runs without Starling. */
  #failure: string | undefined;
  /**
   * Whether to report a server with a bundled socket.io to the supervisor. False in a tool that the application has
   * started, and if the application may still call `useStarling`.
   */
  readonly #reportsBundles: () => boolean;
  readonly #decide = decisionQueue((error) => {
    if (error instanceof StarlingError) throw error;
    this.#noteFailure(error);
    return this.#fallBack();
  });

  constructor(
    env: NodeJS.ProcessEnv,
    claim: Claim,
    requests: Requests,
    worker: () => ServerWorker | undefined,
    isPackageLoaded: () => boolean,
  ) {
    this.#reportsBundles = () => !claim.isNested && !isPackageLoaded();
    this.router = new Router(env, worker);
    this.#claim = claim;
    this.#requests = requests;
    this.#worker = worker;
    this.#nodePort = Number(env.STARLING_RUN_NODE_PORT);
    this.#ports = new Ports(env, requests, {
      isExpected: (server) => this.#placements.has(server) && this.#isVacantFor(server) && !obstacleInServer(server),
      listening: (binding) => this.#listening(binding),
      failed: (error) => {
        this.#noteFailure(error);
        return this.#decide(() => this.#fallBack());
      },
    });
    this.handoff = new Handoff(
      this.#ports,
      (binding, isGuarded) => this.#replacePrimary(binding, isGuarded),
      (binding) => void this.#decide(() => this.#giveBack(binding)),
    );
  }

  get hasFailed(): boolean {
    return this.#failure !== undefined;
  }

  /** The server that gets the handshakes. */
  get server(): NetServer | undefined {
    return this.#main?.server;
  }

  /** The private port to which the node forwards ordinary HTTP requests. */
  get port(): number | undefined {
    return this.#main?.port();
  }

  /** Whether the application has closed the HTTP server whose address the node has taken over. It may listen again. */
  get isClosed(): boolean {
    return this.#main !== undefined && this.#main.port() === undefined;
  }

  /** Whether the node has taken over this HTTP server's address, or may still do so now that it has called `listen`. */
  expects(server: NetServer): boolean {
    if (this.#failure) return false;
    if (this.#main) return this.#main.server === server;
    return this.#ports.isOpen(server) && !this.#passedOver.has(server);
  }

  /** A visitor's address as the server of the handshakes would report it. */
  peerOf(address: string): string {
    return this.#main ? asSeenAt(this.#main.requested, address) : address;
  }

  relay(args: unknown[]): boolean {
    return this.router.relay(args);
  }

  /**
   * Records that Socket.IO is attached to an HTTP server. Resolves when the node has taken over the server's address,
   * and never if the server keeps it.
   */
  place(server: NetServer, attachment: Attachment = { io: this.#worker()!.io }): Promise<void> {
    this.#attachments.add(server, attachment);
    const known = this.#placements.get(server);
    if (known) return known.promise;
    const placement = deferred<void>();
    this.#placements.set(server, placement);
    if (!this.#claim.isNested) this.#claim.intend();
    if (cluster.isWorker) this.#awaitHandoff(server).catch((error: unknown) => this.fail(error));
    server.on("listening", () => void this.#decide(() => this.#consider(server)));
    if (server.listening && !this.#bindingOf(server)?.isStarting) void this.#considerLate(server, attachment.io);
    return placement.promise;
  }

  /** Records why a Socket.IO server that is not attached to an HTTP server cannot become a worker. */
  placeUnattached(reason: string, hasOwnListener = false): void {
    if (this.#unattached) return;
    this.#unattached = reason;
    if (hasOwnListener || this.#ports.bindings.length > 0) void this.#decide(() => this.#serveAsStock(reason));
  }

  /**
   * Makes the process run without Starling after an unexpected error. A process without a listening server only records
   * the error, because it may be a background job.
   */
  fail(error: unknown): void {
    this.#noteFailure(error);
    if (this.#main || this.#ports.bindings.length > 0 || cluster.isWorker) void this.#decide(() => this.#fallBack());
  }

  /** Logs and records an unexpected error. Exits instead if the process already has a worker. */
  #noteFailure(error: unknown): void {
    if (this.#worker()) exitWith(error);
    if (!this.#failure) console.error("Starling cannot make this process a worker:", error);
    this.#failure ??= failureOf(error);
  }

  async #fallBack(): Promise<void> {
    if (this.#main) this.router.remove(this.#main.server);
    this.#main = undefined;
    await this.#serveAsStock(this.#failure!);
    this.handoff.giveUp();
  }

  #bindingOf(server: NetServer): Binding | undefined {
    return this.#ports.bindings.find((binding) => binding.server === server);
  }

  #isVacantFor(server: NetServer): boolean {
    if (this.#main) return this.#main.server === server || this.isClosed;
    // A worker that exists before the node has taken over any address was created by the application itself. The node
    // may then take over only the address of that worker's HTTP server.
    return (this.#worker()?.io.httpServer ?? server) === server;
  }

  async #listening(binding: Binding): Promise<void> {
    const { server } = binding;
    if (this.#failure) return void (await this.#decide(() => this.#fallBack()));
    this.#decided.delete(server);
    void this.#requests.variables();
    const distributes = this.handoff.offer(binding);
    if (!this.#placements.has(server) && binding.isDiverted) await this.#examineTaken(binding);
    if (this.#placements.has(server)) return void (await this.#decide(() => this.#consider(server)));
    if (!server.listening) return;
    if (this.handoff.isSticky(server)) await this.#decide(() => this.#holdForChildren(binding));
    // Treat this as a server without Socket.IO only a little later, because on `listening` the application may still
    // attach Socket.IO, or close a server that only tested the port.
    void nextTurn().then(() => this.#decide(() => this.#considerOther(binding, distributes)));
  }

  /**
   * In a `node:cluster` primary with sticky sessions: passes the port to the node before any child serves, because a
   * later handover would lose connections.
   */
  async #holdForChildren(binding: Binding): Promise<void> {
    if (binding.isDiverted || this.#main || obstacleInHandoff(binding.server)) return;
    if (!(await this.#request("guess"))) return;
    if (await this.#ports.publish(binding)) await this.#ports.restore(binding);
  }

  /**
   * Handles a server that found its port in use, and so provisionally listens on a private one. It stays there only if
   * it is the node that holds the requested port, on behalf of this process.
   */
  async #examineTaken(binding: Binding): Promise<void> {
    if ((await this.#ports.stateOf(binding)) === "free") return this.#ports.restore(binding);
    await this.#decide(async () => {
      const isOurs = this.#main ? this.isClosed : this.#pages !== undefined || (await this.#request("guess"));
      if (!isOurs) await this.#giveBack(binding);
    });
  }

  /** Decides, once per `listen`, whether the node takes over the address of an HTTP server with Socket.IO. */
  async #consider(server: NetServer): Promise<void> {
    if (this.#failure || !server.listening || this.#decided.has(server)) return;
    this.#decided.add(server);
    await this.#assignListener(server);
    if (this.server !== server) this.#passedOver.add(server);
  }

  /** Hands the address of an HTTP server with Socket.IO over to the node if possible. Otherwise the server keeps it. */
  async #assignListener(server: NetServer): Promise<void> {
    const binding = this.#bindingOf(server);
    if (!this.#isVacantFor(server)) return this.#standBy(server);
    const isReopened = this.#main !== undefined && this.#attachments.first(server) === this.#worker()?.io;
    const obstacle = isReopened ? obstacleInServer(server) : await this.#attachments.obstacle(server);
    if (obstacle || !binding) return this.#serveAsStock(obstacle ?? obstacleInListener(server), server);
    if (this.handoff.mayReceive(binding))
      return this.#serveAsStock("its server listens, but may also get connections from its parent process", server);
    // Move a starting server to a private port now: it has no clients yet, and should get none before it is a worker.
    if (binding.isStarting && !binding.isDiverted) {
      void this.#considerLate(server, this.#attachments.first(server)!);
      await this.#ports.divert(binding);
    }
    const isNested = this.#claim.isNested && !this.#worker() && !this.#ports.isInherited(binding);
    if (!(await this.#request(isNested ? "nested" : "serving", binding.requested))) return this.#standBy(server);
    if (this.#pages && this.#pages !== binding) await this.#giveBack(this.#pages);
    if (await this.#publish(binding)) this.#settle({ server, requested: binding.requested, port: () => binding.port });
  }

  /**
   * Decides whether the node takes over the address of an HTTP server that already listens on its own port. The
   * server's Socket.IO clients are delayed meanwhile.
   */
  async #considerLate(server: NetServer, io: Server): Promise<void> {
    // The engine of a socket.io before version 3 has no `opts`.
    const release = holdClients(server, prefixOf(io.engine.opts ?? {}));
    await this.#decide(() => this.#consider(server));
    await until(() => this.server !== server || this.#worker()?.io === io, TAKEOVER_MS);
    release();
  }

  /**
   * Handles a listening server without a known Socket.IO server. If it is on a private port, the node either forwards
   * ordinary HTTP requests to it, or it gets its requested port back.
   */
  async #considerOther(binding: Binding, distributes: boolean): Promise<void> {
    const { server } = binding;
    if (!server.listening || this.#placements.has(server)) return;
    if (this.#unattached) await this.#serveAsStock(this.#unattached);
    else if (this.#reportsBundles() && hasBundledEngine(server) && (await this.#requests.bundled(binding)))
      await this.#serveAsStock(BUNDLED);
    if (!binding.isDiverted || this.#pages === binding) return;
    if (distributes || this.#main || obstacleInServer(server)) return void this.#awaitUse(binding).catch(exitWith);
    await this.#forwardPages(binding);
  }

  /**
   * Moves an HTTP server without Socket.IO from its private port back to the requested one, after a short wait. Does
   * nothing if meanwhile the server closes (it only tested the port), gets Socket.IO, or is replaced by the node.
   */
  async #awaitUse(binding: Binding): Promise<void> {
    const { server, requested } = binding;
    const waits = () => server.listening && binding.isDiverted && !this.#placements.has(server);
    while (waits() && !this.handoff.isReplaced) {
      await sleep(PROBE_MS, undefined, { ref: false });
      // Keep waiting while the node holds the port of a sticky `node:cluster` primary, whose children may still be
      // starting. If they cannot become workers, the node closes the port.
      if (this.handoff.isSticky(server) && (await this.#requests.stateOf(requested.port)) !== "free") continue;
      await this.#decide(async () => waits() && this.#giveBack(binding));
    }
  }

  async #forwardPages(binding: Binding): Promise<void> {
    const { server, requested } = binding;
    if (!(await this.#request("serving", requested))) return this.#giveBack(binding);
    if (await this.#ports.publish(binding)) return this.#giveBack(binding);
    if (!server.listening) return;
    this.#pages = binding;
    this.router.add(server, requested);
    await this.#request("serving", requested, [`${this.#ports.host}:${binding.port}`, this.router.token]);
    server.once("close", () => {
      if (this.#pages !== binding) return;
      this.#pages = undefined;
      void this.#request("guess");
    });
  }

  /**
   * Hands the server's address over to the node, and returns whether that worked. If not, the server listens there
   * itself or emits `error`.
   */
  async #publish(binding: Binding): Promise<boolean> {
    const failure = await this.#ports.publish(binding);
    if (!failure) return true;
    await this.#ports.restore(binding);
    await this.#request("guess");
    if (binding.server.listening) await this.#serveAsStock(`the node cannot listen at its address (${failure})`);
    return false;
  }

  #settle(main: Main): void {
    const { server, requested } = main;
    if (!this.#main) void reportInspector(this.#requests);
    [this.#main, this.#pages] = [main, undefined];
    this.router.add(server, requested);
    // When the server closes, let the supervisor accept another process as the application, because a launcher such as
    // nodemon may start the next process while this one is still ending.
    server.once("close", () => void this.#decide(async () => this.isClosed && this.#request("guess")));
    const confirm = async () => {
      const obstacle = this.#worker() ? undefined : await this.#attachments.obstacle(server);
      if (!obstacle) return this.#placements.get(server)!.resolve();
      this.#main = undefined;
      this.#passedOver.add(server);
      await this.#serveAsStock(obstacle, server);
    };
    // Check a little later whether the server can be a worker, because the application's `listening` listeners run
    // first and may change it.
    void nextTurn().then(() => this.#decide(confirm));
  }

  /**
   * In a `node:cluster` child whose `server` gets its connections from the primary: opens a private port for that
   * server, so that the node can forward requests to it directly.
   */
  async #awaitHandoff(server: NetServer): Promise<void> {
    await this.handoff.receives(server);
    if (this.#ports.isOpen(server)) return;
    const obstacle = obstacleInHandoff(server) ?? (await this.#attachments.obstacle(server));
    if (obstacle) return void this.#decide(() => this.#serveAsStock(obstacle, server));
    const requested = await this.handoff.address();
    await this.#decide(async () => {
      if (this.#main || !(await this.#request("serving", requested))) return;
      const port = await this.handoff.open(server);
      this.#settle({ server, requested, port: () => port });
    });
  }

  /** In a `node:cluster` primary: hands the server's address over to the node, and returns whether that worked. */
  async #replacePrimary(binding: Binding, isGuarded: boolean): Promise<boolean> {
    const obstacle = isGuarded ? OWN_DISTRIBUTOR : obstacleInHandoff(binding.server);
    const replace = async () => (await this.#request("serving")) && this.#publish(binding);
    return Boolean(await this.#decide(obstacle ? () => this.#serveAsStock(obstacle) : replace));
  }

  /**
   * Lets the application run as an ordinary Socket.IO server, because `reason` keeps it from being a worker. If another
   * of its servers is already a worker, this affects only `server`.
   */
  async #serveAsStock(reason: string, server?: NetServer): Promise<void> {
    const worker = this.#worker();
    if (worker && worker.io.httpServer === server)
      throw new StarlingError("unsupported", `the node cannot serve the clients of this worker, because ${reason}`);
    const hasWorker = this.#main ? !this.isClosed : Boolean(worker);
    if (hasWorker || !(await this.#request("guess"))) return server && this.#standBy(server);
    this.#pages = undefined;
    await this.#requests.stock(reason, this.hasFailed);
    for (const binding of this.#ports.bindings.filter(({ isDiverted }) => isDiverted)) {
      const isForwarded = binding.requested.port === this.#nodePort && !obstacleInServer(binding.server);
      await (isForwarded ? this.#forwardPages(binding) : this.#giveBack(binding));
    }
  }

  /**
   * Lets an HTTP server keep its own port, because the node has taken over another server's address. If the worker's
   * Socket.IO server is attached to it, its clients are relayed to the node. Any other Socket.IO server on it runs
   * without Starling, and is reported if it would miss broadcasts or have its rooms split between processes.
   */
  async #standBy(server: NetServer): Promise<void> {
    const [binding, io] = [this.#bindingOf(server), this.#attachments.first(server)!];
    if (binding) await this.#giveBack(binding);
    if (!server.listening || io === this.#worker()?.io) return;
    requireBroadcasts(io);
    checkSideServer(io, this.#main && this.#attachments.first(this.#main.server), this.#requests);
  }

  /**
   * Moves a server from its private port back to the requested one. The node first releases that port, unless another
   * process of the application needs it: the server then gets the usual error for a port in use.
   */
  async #giveBack(binding: Binding): Promise<void> {
    if (!binding.isDiverted) return;
    const { port } = binding.requested;
    if (this.#pages === binding) this.#pages = undefined;
    if (!this.#worker()) this.router.remove(binding.server);
    if (this.#ports.hasPublished(port) || (await this.#requests.stateOf(port)) === "held")
      await this.#ports.release(port);
    await this.#ports.restore(binding);
  }

  async #request(strength: ClaimRequest["strength"], at?: Address, pages?: [string, string]): Promise<boolean> {
    return this.#claim.request({ strength, port: at?.port, isWorker: Boolean(this.#worker()), pages });
  }
}
