// Describes the application to the nodes, which keep clients away from jobs and refuse a server on another path.

import type { Namespace, Server } from "socket.io";
import type { Engine } from "./engine/engine.js";
import { type Report, StarlingError } from "./errors.js";
import type { Hosting, WorkerOptions } from "./hosting.js";
import {
  configuredPathOf,
  hasMiddleware,
  hasNamespaceMatcher,
  namespacesOf,
  parentNamespacesOf,
} from "./hosts/socket_io.js";
import type { Cluster } from "./link/cluster.js";
import type { Link } from "./link/link.js";
import { onTick } from "./link/ticks.js";
import { frames, type Profile } from "./wire/outbound.js";

const DEFAULT_PATH = "/socket.io";
/** An application may add its handlers a little after it has linked. */
const WARN_INSPECTIONS = 5;
const NO_CLIENTS =
  "this server gets no clients, because it has no middleware or handlers, unlike the cluster's application. " +
  "Use the Emitter of starling-worker/emitter for a job, or set serveClients";

export class Profiler {
  readonly #io: Server;
  readonly #engine: Engine;
  readonly #cluster: Cluster;
  readonly #clients: boolean | undefined;
  readonly #httpPort: number | undefined;
  readonly #hosting: Hosting | undefined;
  readonly #report: Report;
  readonly #sent = new WeakMap<Link, string>();
  #handlers = false;
  #presence: true | undefined;
  /**
   * Whether the application has had a listener for its stop signal. It is never reset, because a `once` listener is
   * removed when the signal arrives.
   */
  #handlesSignal = false;
  #isClosing = false;
  #lingers = false;
  #inspectionsAsJob = 0;
  #stopTicks: (() => void) | undefined;

  constructor(io: Server, engine: Engine, cluster: Cluster, options: WorkerOptions, report: Report) {
    this.#io = io;
    this.#engine = engine;
    this.#cluster = cluster;
    this.#clients = options.serveClients;
    this.#httpPort = options.httpPort;
    this.#hosting = options.hosting;
    this.#report = report;
  }

  get profile(): Profile {
    const path = this.#engine.opts.path ?? configuredPathOf(this.#io);
    return {
      handlers: (this.#handlers ||= hasHandlers(this.#io, this.#engine)),
      // Until the start, `io.attach` may still replace the default.
      path: path !== DEFAULT_PATH || this.#stopTicks || this.#io.httpServer ? path : undefined,
      clients: this.#hosting?.isClosed ? false : this.#clients,
      guarded: this.#cluster.guarded,
      http_port: this.#httpPort ?? (this.#hosting ? this.#hosting.port : portOf(this.#io)),
      replays: this.#hosting?.server && true,
      peer_token: this.#httpPort ? undefined : this.#hosting?.router.token,
      serves_after_signal: (this.#hosting && !this.#isClosing && (this.#handlesSignal ||= handlesSignal())) || undefined,
      presence: this.#presence,
      lingers: this.#lingers || undefined,
      connection_errors: this.#engine.listenerCount("connection_error") > 0 || undefined,
    };
  }

  /** Sends the profile now, and whenever it changes. */
  start(): void {
    this.#stopTicks = onTick(() => this.#inspect());
    this.update();
  }

  stop(): void {
    this.#stopTicks?.();
  }

  /** Requests the events `online` and `offline`. */
  addPresence(): void {
    this.#presence = true;
    this.update();
  }

  /**
   * Reports to the nodes that the worker is closing, so that a node in shutdown closes its port. Otherwise new HTTP
   * requests would keep arriving while the worker waits for the last one to end.
   */
  noteClosing(): void {
    this.#isClosing = true;
    this.update();
  }

  /** Sets whether the nodes send this worker only the clients whose `workers.route_by` key it already holds. */
  linger(isOn: boolean): void {
    this.#lingers = isOn;
    this.update();
  }

  /** Sends the profile if it has changed since the start. */
  update(): void {
    if (!this.#stopTicks) return;
    const { profile } = this;
    const text = JSON.stringify(profile);
    for (const link of this.#cluster.links) {
      if (this.#sent.get(link) !== text) link.send(frames.profile(profile));
      this.#sent.set(link, text);
    }
  }

  /** Runs at every tick, because not every way to add middleware can be observed. */
  #inspect(): void {
    this.update();
    const isJob = !this.#handlers && this.#clients === undefined && this.#cluster.guarded;
    if (isJob && ++this.#inspectionsAsJob === WARN_INSPECTIONS)
      this.#report(new StarlingError("no_clients", NO_CLIENTS));
  }
}

function handlesSignal(): boolean {
  return process.listenerCount("SIGTERM") + process.listenerCount("SIGINT") > 0;
}

/** Undefined unless the attached HTTP server listens on a TCP port. */
function portOf({ httpServer }: Server): number | undefined {
  const address = httpServer?.address?.();
  return typeof address === "object" ? address?.port : undefined;
}

function hasHandlers(io: Server, engine: Engine): boolean {
  const isServed = (namespace: Namespace) =>
    hasMiddleware(namespace) ||
    ["connect", "connection", "new_namespace"].some((event) => namespace.listenerCount(event) > 0);
  return (
    // The function in `io.of((name, auth, next) => ...)` can authenticate.
    hasNamespaceMatcher(io) ||
    engine.middlewares.length > 0 ||
    Boolean(engine.opts.allowRequest) ||
    [...namespacesOf(io).values(), ...parentNamespacesOf(io)].some(isServed)
  );
}
