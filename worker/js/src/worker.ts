// Assembles a worker, and routes what the nodes send to its parts.

import { randomInt } from "node:crypto";
import { hostname } from "node:os";
import type { Server, Socket } from "socket.io";
import { adapterOf } from "./adapter/adapter.js";
import { Broadcaster } from "./adapter/broadcaster.js";
import { Adapters } from "./adapter/install.js";
import { StopDisconnects } from "./adapter/stop_disconnects.js";
import { Migration } from "./adapter/migration.js";
import { Peers } from "./adapter/peers.js";
import { CLOSE_GRACE_MS, Closer } from "./closing.js";
import { bindEngine } from "./engine/bind.js";
import { restoreCaller } from "./engine/caller.js";
import { Connection, connectionOf } from "./engine/connection.js";
import { Engine } from "./engine/engine.js";
import { observeHandlers } from "./engine/late_joins.js";
import { type Report, StarlingError, warningPrinter } from "./errors.js";
import { History } from "./history.js";
import { requireMembers } from "./hosts/members.js";
import { addConnection, closeSocket, configuredPathOf, missingInSocket, optionsOf } from "./hosts/socket_io.js";
import { HttpServers } from "./http_servers.js";
import { credentialsOf, type Seeds } from "./link/address.js";
import { Cluster, type ClusterHandler } from "./link/cluster.js";
import { type Link, rethrow, WINDOW } from "./link/link.js";
import { bootId } from "./link/machine.js";
import { onTick } from "./link/ticks.js";
import { codecOf } from "./parser.js";
import { checkedIdentity } from "./presence/identities.js";
import { Queries } from "./presence/queries.js";
import { selectPage, selectSockets } from "./presence/selection.js";
import { Statuses } from "./presence/statuses.js";
import type { Count, CountOptions, PresenceOptions, PresencePage, Status, StatusHandler } from "./presence/types.js";
import { Profiler } from "./profile.js";
import { serveReadiness } from "./readiness.js";
import { Scopes } from "./scopes.js";
import { Endings } from "./session/ending.js";
import { Exit } from "./session/exit.js";
import { Keys } from "./session/keys.js";
import { Releaser } from "./session/release.js";
import { Sessions } from "./session/sessions.js";
import { differences } from "./settings.js";
import { setImmediate, soon } from "./timers.js";
import type {
  HistoryPage,
  HistoryPosition,
  HistoryQuery,
  JoinOptions,
  JoinResult,
  Starling,
  StarlingOptions,
} from "./types.js";
import { atMost } from "./wait.js";
import type { ConnectionFrame, Handshake, NodeSettings } from "./wire/inbound.js";
import { frames, milliseconds } from "./wire/outbound.js";
import { nameOf } from "./wire/room_names.js";
import { roomsMeantBy } from "./wire/room_types.js";

const ID_ALPHABET = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
const BUFFER_BYTES = 256 * 1024 * 1024;
const CLOSE_WINDOW_MS = 5000;

export class Worker implements Starling {
  readonly id = Array.from({ length: 8 }, () => ID_ALPHABET[randomInt(ID_ALPHABET.length)]).join("");
  readonly adapters: Adapters;
  readonly #io: Server;
  readonly #report: Report;
  readonly #cluster: Cluster;
  readonly #engine: Engine;
  readonly #broadcaster: Broadcaster;
  readonly #peers: Peers;
  readonly #migration: Migration;
  readonly #history: History;
  readonly #queries: Queries;
  readonly #statuses: Statuses;
  readonly #sessions: Sessions;
  readonly #releaser: Releaser;
  readonly #profiler: Profiler;
  readonly #endings: Endings;
  readonly #closer: Closer;
  readonly #servers: HttpServers;
  readonly #keys = new Keys();
  readonly #scopes = new Scopes();
  readonly #recover: boolean;
  readonly #resume: boolean;
  readonly #reportedDifferences = new Set<string>();
  #settings: NodeSettings | undefined;
  #stopKeyReports: (() => void) | undefined;

  /** Takes over the server's engine and adapter at once, so the application may go on before the links are open. */
  constructor(io: Server, seeds: Seeds, options: StarlingOptions) {
    const serverOptions = optionsOf(io);
    const report = (this.#report = options.onWarning ?? warningPrinter());
    const isReady = () => this.#engine.started && this.nodes.length > 0 && !this.#closer.isClosing;
    const stopProbe = serveReadiness(isReady, report);
    const [codec, keys, flush] = [codecOf(io), this.#keys, () => this.flush()];
    const bufferMax = options.maxBufferSize ?? BUFFER_BYTES;
    const access = { seeds, credentials: credentialsOf(options.key, seeds), tls: options.tls };
    const cluster = (this.#cluster = new Cluster({ ...access, bufferMax, report }, this.#handler(options)));
    const broadcaster = (this.#broadcaster = new Broadcaster(cluster, codec, report));
    const migration = (this.#migration = new Migration(cluster, report));
    const peers = (this.#peers = new Peers(this.id, cluster, report));
    const hasRecovery = serverOptions.connectionStateRecovery?.maxDisconnectionDuration !== undefined;
    this.#io = io;
    const engine = (this.#engine = new Engine({ ...serverOptions }, this.#scopes, {
      trial: (connection) => addConnection(io, connection),
      removed: (connection) => keys.finish(connection),
      closed: () => (this.#servers.canPause ? soon(() => this.#profiler.update()) : void this.#closer.unlink()),
    }));
    const [recover, resume] = [(this.#recover = Boolean(options.recover)), (this.#resume = Boolean(options.resume))];
    const { rules } = broadcaster;
    const sessions = (this.#sessions = new Sessions({ cluster, engine, hasRecovery, resume, rules, report }));
    this.#releaser = new Releaser(engine, sessions, flush);
    const releaser = resume ? this.#releaser : undefined;
    this.#endings = new Endings(engine, sessions, recover);
    this.#history = new History(cluster, broadcaster, sessions, codec, report);
    this.#queries = new Queries(cluster);
    const statuses = (this.#statuses = new Statuses(cluster, this.#scopes, report));
    const profiler = (this.#profiler = new Profiler(io, engine, cluster, options, report));
    const stop = () => {
      stopProbe();
      profiler.stop();
      this.#stopKeyReports?.();
      servers.endPause();
    };
    const closer = (this.#closer = new Closer({ cluster, engine, keys, statuses, releaser, report, flush, stop }));
    const servers = new HttpServers({ cluster, closer, profiler, report, close: () => this.close() }, options);
    this.#servers = servers;
    servers.add(io.httpServer);
    bindEngine(io, engine, { ...options, report }, () => {
      this.#compareSettings();
      servers.add(io.httpServer);
    });
    const services = { id: this.id, codec, cluster, engine, broadcaster, peers, migration, sessions, report };
    this.adapters = new Adapters(io, { ...services, stopDisconnects: new StopDisconnects(report) }, options);
    this.adapters.watch(({ mode }) => {
      if (mode === "keep") sessions.endRecovery();
    });
    const close = io.close.bind(io);
    io.close = (done) => this.#closeServer(close).then((error) => done?.(error));
  }

  get nodes(): string[] {
    return this.#cluster.nodes;
  }

  async start(timeout = Infinity, ready?: Promise<unknown>): Promise<void> {
    try {
      requireMembers(await missingInSocket(this.#io));
      await this.#cluster.start(timeout);
    } catch (error) {
      await this.#closer.unlink();
      throw error;
    }
    if (!ready && this.#peers.count > 0 && this.#profiler.profile.handlers) {
      // Nodes prefer the other workers until READY, and a client may connect directly after the `await`.
      this.#sendReady();
      await this.#cluster.sync();
    }
    // The application registers its middleware and handlers after the `await`, and no client may get past them.
    void Promise.resolve(ready).then(() => setImmediate(() => this.#open()));
  }

  #open(): void {
    if (!this.#closer.isUnlinking) this.#profiler.start();
    this.#engine.start();
    this.#sendReady();
  }

  #sendReady(): void {
    for (const link of this.#cluster.links) link.send(frames.ready());
  }

  stored(emit: () => void): Promise<void> {
    return this.#broadcaster.stored(emit);
  }

  join(socket: Socket, room: string | number, range: JoinOptions): Promise<JoinResult> {
    return this.#history.join(socket, room as string, range);
  }

  history(room: string | number, query: HistoryQuery): Promise<HistoryPage> {
    return this.#history.read(nameOf(room), query);
  }

  remove(room: string | number, position: HistoryPosition): Promise<boolean> {
    return this.#history.edit(nameOf(room), position);
  }

  replace(room: string | number, position: HistoryPosition, event: string, ...args: unknown[]): Promise<boolean> {
    return this.#history.edit(nameOf(room), position, [event, ...args]);
  }

  handover(socket: Socket): number | undefined {
    return this.#keys.handover(connectionOf(socket), socket.nsp.name);
  }

  identify(socket: Socket, user: string | null, info?: unknown): void {
    if (!((socket?.conn as unknown) instanceof Connection))
      throw new TypeError("identify needs a socket of this worker, and not one of another from fetchSockets");
    this.#sessions.identify(socket, checkedIdentity(user, info));
  }

  async count(room?: string | number, options?: CountOptions): Promise<Count> {
    return (await this.#queries.run(selectSockets(room, options))) as Count;
  }

  async presence<Info = unknown>(room?: string | number, options?: PresenceOptions): Promise<PresencePage<Info>> {
    return (await this.#queries.run(selectPage(room, options))) as PresencePage<Info>;
  }

  on(status: Status, handler: StatusHandler): this {
    this.#statuses.add(status, handler);
    this.#profiler.addPresence();
    return this;
  }

  close({ window = this.#defaultWindow }: { window?: number } = {}): Promise<void> {
    this.#profiler.noteClosing();
    return this.#closer.close(milliseconds(window));
  }

  /** As `close`, but the links stay open, so that the process can still emit. */
  drain(window = this.#defaultWindow): Promise<void> {
    return this.#closer.drain(milliseconds(window));
  }

  /** Resolves when the events received so far have been handled, and the sessions are saved. Closes no connection. */
  async settle(): Promise<void> {
    await this.#closer.settle();
    this.#sessions.saver.saveAll();
    await this.flush();
  }

  /** Blocks until the nodes have closed the connections, and stores their sessions with the unhandled events. */
  storeSessionsAtExit(): void {
    new Exit(this.#cluster.links, this.#engine, this.#sessions, this.#report).run();
  }

  /** Sets whether the node is closing this worker's connections, although the worker has not begun to close. */
  expectClosures(isOn: boolean): void {
    this.#engine.stopping = isOn || this.#closer.isClosing;
  }

  /** Sets whether this worker gets only the clients whose `workers.route_by` key it already holds. */
  linger(isOn: boolean): void {
    this.#profiler.linger(isOn);
  }

  /** How many connections and open `workers.route_by` keys this worker has, on all nodes. */
  get load(): [clients: number, keys: number] {
    return [this.#engine.clientsCount, this.#keys.open];
  }

  /** Limits operations to this worker's clients, unless a session that recovers on another worker would miss them. */
  isolate(isOn: boolean): void {
    this.#broadcaster.isIsolated = isOn && !this.#sessions.hasRecovery;
  }

  /**
   * An application with one process may keep its state in memory. Its clients must then not be split between that
   * process and its replacement, so they all reconnect at once, as they do when a stock server stops.
   */
  get #defaultWindow(): number {
    return !this.#resume && this.#peers.count <= 1 ? 0 : CLOSE_WINDOW_MS;
  }

  /** Resolves when the nodes have all output, so that the process can exit, to the HTTP server's error, if any. */
  async #closeServer(close: Server["close"]): Promise<Error | undefined> {
    if (this.#resume) {
      await this.close();
    } else if (this.#recover) {
      this.#endings.shutDown();
      await this.close({ window: 0 });
    }
    // Before socket.io 4.8, `close` returns no promise.
    const error = await new Promise<Error | undefined>((resolve, reject) => {
      Promise.resolve(close(resolve)).catch(reject);
    });
    await (this.#servers.canPause ? this.#closer.finishHandlers() : this.#closer.unlink());
    return error;
  }

  /** Resolves when this worker's operations so far have taken effect on all nodes. */
  flush(): Promise<void> {
    const sent = Promise.all([this.#peers.flushed(), this.#broadcaster.confirmed()]);
    return atMost(
      CLOSE_GRACE_MS,
      sent.then(() => this.#cluster.sync()),
    );
  }

  #handler({ name = `${hostname()}:${process.pid}`, standby = false }: StarlingOptions): ClusterHandler {
    return {
      hello: () => {
        const duration = optionsOf(this.#io).connectionStateRecovery?.maxDisconnectionDuration ?? 0;
        const features = {
          profile: this.#profiler.profile,
          resume: this.#resume,
          keys: this.#keys.size,
          recover: this.#recover,
          recovery_ms: this.#sessions.hasRecovery ? Math.max(1, milliseconds(duration)) : 0,
        };
        return { id: this.id, name, machine: bootId(), window: WINDOW, standby, number: this.#broadcaster.number, ...features };
      },
      linked: (link) => {
        if (this.#resume && !this.#sessions.hasRecovery)
          link.sendEmit = (frame) => this.#cluster.sendEmit(link, frame);
        this.#closer.linked(link);
        this.#servers.linked(link);
      },
      welcome: (link, settings) => {
        if (this.#engine.started && !this.#closer.isClosing) link.send(frames.ready());
        link.startTimings();
        this.#sessions.held.addLink(link);
        this.#settings = settings;
        link.movesSockets = Boolean(settings.moves);
        if (settings.keys) {
          this.#keys.addLink(link);
          this.#stopKeyReports ??= onTick(() => this.#keys.report());
        }
        this.#broadcaster.rules.set(link.name, settings);
        if (settings.replay.events.length + settings.replay.retain.length > 0) observeHandlers();
        this.#migration.active = Boolean(settings.redis);
        this.#compareSettings();
      },
      connectionFrame: (link, frame) => this.#route(link, frame),
      evict: (link, eviction) => this.#endings.evict(link, eviction),
      keyFrame: (link, frame) => this.#keys.receive(link, frame),
      connectionError: (error) => this.#engine.reportRefusal(error),
      status: (link, frame) => this.#statuses.receive(link, frame),
      relayed: (sender, bytes) => this.#scopes.create().runInAsyncScope(() => this.#peers.receive(sender, bytes)),
      workersChanged: () => {
        this.#broadcaster.rules.retain((node) => this.#cluster.has(node));
        this.#broadcaster.linksChanged();
        this.adapters.workersChanged(this.#peers.refresh());
      },
      leaving: () => this.#peers.leave(),
      closed: (link) => {
        this.#broadcaster.linksChanged();
        this.#engine.removeAll(link, "transport close");
        this.#keys.removeLink(link);
        if (!link.wasEnded) this.#releaser.departures.linkLost(link);
      },
    };
  }

  #compareSettings(): void {
    if (!this.#settings) return;
    for (const difference of differences(configuredPathOf(this.#io), this.#engine.opts, this.#settings)) {
      if (this.#reportedDifferences.has(difference)) continue;
      this.#reportedDifferences.add(difference);
      this.#report(new StarlingError("settings_differ", `${difference}; the node's setting applies`));
    }
  }

  #route(link: Link, frame: ConnectionFrame): boolean {
    if (frame.kind === "open") {
      this.#openConnection(link, frame.conn, frame.handshake);
    } else if (frame.kind === "claim") {
      this.#keys.claim(link, frame.conn, frame.key, frame.namespace);
    } else if (frame.kind === "unclaim") {
      this.#keys.unclaim(link, frame.conn, frame.key);
    } else if (frame.kind === "moved") {
      this.#releaser.departures.moved(link, frame);
    } else {
      const connection = this.#engine.find(link, frame.conn);
      if (connection?.mustWait("packet" in frame ? frame.packet : undefined)) return false;
      if (frame.kind === "closed") this.#releaser.departures.closed(link, frame.conn);
      if (connection) connection.inScope(() => this.#apply(connection, frame));
      else if (frame.kind === "closed") this.#keys.withdraw(link, frame.conn);
    }
    return true;
  }

  #openConnection(link: Link, conn: number, handshake: Handshake): void {
    const isOpen = !this.#closer.isUnlinking && !this.#servers.isClosed;
    if (isOpen && restoreCaller(handshake)) return this.#engine.open(link, conn, handshake);
    link.send(frames.refuse(conn, isOpen ? 403 : 503, [], ""));
    this.#keys.withdraw(link, conn);
  }

  #apply(connection: Connection, frame: Exclude<ConnectionFrame, { kind: "open" | "claim" | "unclaim" | "moved" }>): void {
    switch (frame.kind) {
      case "data":
        return connection.receive(frame.packet);
      case "enter":
        return connection.enter(frame.namespace, frame.id, frame.packet);
      case "restore":
        return connection.enter(frame.namespace, frame.id, frame.packet, frame.from);
      case "verify":
        return connection.verify(frame.namespace, frame.id, frame.packet);
      case "release":
        return void this.#releaser.release(connection, frame).catch(rethrow);
      case "leftBehind":
        return this.#sessions.noteLeftBehind(connection, frame.names);
      case "pong":
        for (const socket of connection.sockets) this.#sessions.held.confirm(socket);
        return connection.pong();
      case "drained":
        return connection.drained();
      case "cause":
        return connection.explain(frame.cause);
      case "upgraded":
        return connection.upgrade();
      case "closed":
        return this.#endings.closed(connection, frame.reason);
    }
    // If the node reports a join or a leave, send SEEN first, and only then update the adapter. The adapter's listeners
    // may make further joins and leaves, and the node orders only those that follow SEEN after the reported one.
    if ("rooms" in frame) connection.link.send(frames.seen(connection.conn));
    const socket = connection.entry(frame.namespace)?.socket;
    if (!socket?.connected) return;
    if (frame.kind === "disconnected") {
      connection.exit(frame.namespace);
      closeSocket(socket, "server namespace disconnect");
    } else if (frame.kind === "joined") {
      adapterOf(socket.nsp).joinedAtNode(socket, frame.rooms);
    } else {
      adapterOf(socket.nsp).left(socket.id, roomsMeantBy(frame.rooms));
    }
  }
}
