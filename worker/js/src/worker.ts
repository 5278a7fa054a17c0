// Assembles a worker, and routes what the nodes send to its parts.

import { randomInt } from "node:crypto";
import { hostname } from "node:os";
import { setImmediate as nextTurn } from "node:timers/promises";
import type { Server, Socket } from "socket.io";
import { adapterOf } from "./adapter/adapter.js";
import { Broadcaster } from "./adapter/broadcaster.js";
import { installAdapter } from "./adapter/install.js";
import { Migration } from "./adapter/migration.js";
import { Peers } from "./adapter/peers.js";
import { bindEngine } from "./engine/bind.js";
import type { Connection } from "./engine/connection.js";
import { Engine } from "./engine/engine.js";
import { type Report, StarlingError, warningPrinter } from "./errors.js";
import { History } from "./history.js";
import { serverInternals, socketInternals } from "./internals.js";
import { credentialsOf } from "./link/address.js";
import { Cluster, type ClusterHandler } from "./link/cluster.js";
import { type Link, rethrow, WINDOW } from "./link/link.js";
import { Profiler } from "./profile.js";
import { serveReadiness } from "./readiness.js";
import { LegacyRecovery } from "./upgrade/legacy_recovery.js";
import { Releaser } from "./session/release.js";
import { Sessions } from "./session/sessions.js";
import { differences } from "./settings.js";
import type {
  HistoryPage,
  HistoryPosition,
  HistoryQuery,
  JoinOptions,
  JoinResult,
  Starling,
  StarlingOptions,
} from "./types.js";
import { atMost, until } from "./wait.js";
import type { ConnectionFrame, NodeSettings } from "./wire/inbound.js";
import { frames, milliseconds } from "./wire/outbound.js";

const ID_ALPHABET = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
const BUFFER_BYTES = 256 * 1024 * 1024;
const CLOSE_WINDOW_MS = 5000;
/** How long each step of closing waits for the nodes beyond the window. */
const CLOSE_GRACE_MS = 5000;

export class Worker implements Starling {
  readonly id = Array.from({ length: 8 }, () => ID_ALPHABET[randomInt(ID_ALPHABET.length)]).join("");
  readonly #io: Server;
  readonly #report: Report;
  readonly #cluster: Cluster;
  readonly #engine: Engine;
  readonly #broadcaster: Broadcaster;
  readonly #peers: Peers;
  readonly #migration: Migration;
  readonly #recovery: LegacyRecovery | undefined;
  readonly #history: History;
  readonly #sessions: Sessions;
  readonly #releaser: Releaser | undefined;
  readonly #profiler: Profiler;
  readonly #stopProbe: () => void;
  readonly #reportedDifferences = new Set<string>();
  #settings: NodeSettings | undefined;
  #closing: Promise<void> | undefined;
  #unlinking: Promise<void> | undefined;

  /** Takes over the server's engine and adapter at once, so the application may go on before the links are open. */
  constructor(io: Server, url: URL, options: StarlingOptions) {
    const serverOptions = serverInternals(io)._opts;
    const report = (this.#report = options.onWarning ?? warningPrinter());
    this.#stopProbe = serveReadiness(() => this.#engine.started && this.nodes.length > 0 && !this.#closing, report);
    const bufferMax = options.maxBufferSize ?? BUFFER_BYTES;
    const access = { url, credentials: credentialsOf(options.key), tls: options.tls };
    const cluster = (this.#cluster = new Cluster({ ...access, bufferMax, report }, this.#handler(options)));
    const broadcaster = (this.#broadcaster = new Broadcaster(cluster, report));
    const migration = (this.#migration = new Migration(cluster, report));
    const peers = (this.#peers = new Peers(this.id, cluster, report));
    const duration = serverOptions.connectionStateRecovery?.maxDisconnectionDuration;
    this.#io = io;
    this.#recovery = duration === undefined ? undefined : new LegacyRecovery(this.id, duration, cluster, peers, report);
    this.#engine = new Engine({ ...serverOptions }, () => void this.#unlink());
    const [engine, recovery, resume] = [this.#engine, this.#recovery, Boolean(options.resume)];
    const sessions = (this.#sessions = new Sessions({ cluster, engine, recovery, resume, report }));
    this.#releaser = resume ? new Releaser(engine, sessions.saver, () => this.#flush()) : undefined;
    this.#history = new History(cluster, broadcaster, sessions, report);
    this.#profiler = new Profiler(io, engine, cluster, options, report);
    bindEngine(io, this.#engine, report, () => {
      this.#compareSettings();
      this.#watchHttpServer();
    });
    this.#watchHttpServer();
    installAdapter(io, { id: this.id, cluster, broadcaster, peers, migration, recovery, sessions, report });
    const close = io.close.bind(io);
    io.close = (done) => this.#closeServer(close).then((error) => done?.(error));
  }

  get nodes(): string[] {
    return this.#cluster.nodes;
  }

  async start(timeout = Infinity, ready: Promise<unknown> = Promise.resolve()): Promise<void> {
    try {
      await this.#cluster.start(timeout);
    } catch (error) {
      await this.#unlink();
      throw error;
    }
    // The application registers its middleware and handlers after the `await`, and no client may get past them.
    void ready.then(() => setImmediate(() => this.#open()));
  }

  #open(): void {
    if (!this.#unlinking) this.#profiler.start();
    this.#engine.start();
    for (const link of this.#cluster.links) if (link.revised) link.send(frames.ready());
  }

  stored(emit: () => void): Promise<void> {
    return this.#broadcaster.stored(emit);
  }

  join(socket: Socket, room: string | number, range: JoinOptions): Promise<JoinResult> {
    return this.#history.join(socket, room as string, range);
  }

  history(room: string | number, query: HistoryQuery): Promise<HistoryPage> {
    return this.#history.read(String(room), query);
  }

  remove(room: string | number, position: HistoryPosition): Promise<boolean> {
    return this.#history.edit(String(room), position);
  }

  replace(room: string | number, position: HistoryPosition, event: string, ...args: unknown[]): Promise<boolean> {
    return this.#history.edit(String(room), position, [event, ...args]);
  }

  close({ window = CLOSE_WINDOW_MS } = {}): Promise<void> {
    return (this.#closing ??= this.#drain(milliseconds(window)));
  }

  /** Resolves when the nodes have all output, so that the process can exit, to the HTTP server's error, if any. */
  async #closeServer(close: Server["close"]): Promise<Error | undefined> {
    if (this.#releaser) await this.close();
    // Before socket.io 4.8, `close` returns no promise.
    const error = await new Promise<Error | undefined>((resolve, reject) => {
      Promise.resolve(close(resolve)).catch(reject);
    });
    await this.#unlink();
    return error;
  }

  async #drain(window: number): Promise<void> {
    this.#cluster.stopDialling();
    this.#cluster.sendToAll(frames.stop(window));
    const end = performance.now() + window;
    // After the sync no handshake for this worker is still on its way.
    await atMost(window + CLOSE_GRACE_MS, this.#cluster.sync());
    // A silent node has until the end of the window to return.
    const isDone = (link: Link) => !this.#engine.has(link) || (!link.responsive && performance.now() > end);
    await until(() => this.#cluster.links.every(isDone), end + CLOSE_GRACE_MS - performance.now());
    for (const link of this.#cluster.links.filter((each) => each.revised)) {
      // The clients of a silent node may reconnect elsewhere, and then need their sessions.
      if (!link.responsive) this.#engine.removeAll(link, "transport close");
      for (const connection of this.#engine.of(link)) this.#releaser?.abandon(connection);
    }
    this.#engine.close();
    await this.#unlink();
  }

  /** Resolves when this worker's operations so far have taken effect on all nodes. */
  #flush(): Promise<void> {
    const sent = Promise.all([this.#peers.flushed(), this.#broadcaster.confirmed()]);
    return atMost(
      CLOSE_GRACE_MS,
      sent.then(() => this.#cluster.sync()),
    );
  }

  #unlink(): Promise<void> {
    this.#cluster.stopDialling();
    return (this.#unlinking ??= (async () => {
      await nextTurn();
      await this.#flush();
      this.#stopProbe();
      this.#profiler.stop();
      this.#recovery?.close();
      await this.#cluster.close();
    })());
  }

  #handler({ name = `${hostname()}:${process.pid}`, standby = false, recover }: StarlingOptions): ClusterHandler {
    return {
      hello: () => {
        const position = { seq: this.#recovery?.seq ?? 0, number: this.#broadcaster.number };
        const duration = serverInternals(this.#io)._opts.connectionStateRecovery?.maxDisconnectionDuration ?? 0;
        const features = {
          pongs: true,
          interest: true,
          profile: this.#profiler.profile,
          resume: Boolean(this.#releaser),
          recover: Boolean(recover),
          recovery_ms: this.#recovery ? Math.max(1, milliseconds(duration)) : 0,
        };
        return { id: this.id, name, window: WINDOW, standby, ...features, ...position };
      },
      welcome: (link, settings) => {
        if (link.revised && this.#engine.started) link.send(frames.ready());
        if (!link.revised && this.#releaser) {
          this.#report(
            new StarlingError("unsupported", `resume has no effect for the clients of ${link.name}: upgrade that node`),
          );
        }
        this.#settings = settings;
        this.#broadcaster.historyRooms = settings.history;
        this.#migration.active = Boolean(settings.redis);
        this.#compareSettings();
      },
      connectionFrame: (link, frame) => this.#route(link, frame),
      evict: (link, { number, id, claim }) => {
        const socket = this.#sessions.held.outdated(id, claim);
        if (socket) this.#sessions.evict(socket);
        link.send(frames.evicted(number));
      },
      relayed: (sender, bytes) => this.#peers.receive(sender, bytes),
      workersChanged: () => {
        this.#broadcaster.linksChanged();
        this.#recovery?.workersChanged();
        for (const peer of this.#peers.refresh()) this.#recovery?.backfill(peer);
      },
      closed: (link) => {
        this.#broadcaster.linksChanged();
        this.#engine.removeAll(link, "transport close");
      },
    };
  }

  #watchHttpServer(): void {
    this.#io.httpServer?.on("listening", () => this.#profiler.update());
  }

  #compareSettings(): void {
    for (const difference of this.#settings ? differences(this.#io.path(), this.#engine.opts, this.#settings) : []) {
      if (this.#reportedDifferences.has(difference)) continue;
      this.#reportedDifferences.add(difference);
      this.#report(new StarlingError("settings_differ", `${difference}; the node's setting applies`));
    }
  }

  #route(link: Link, frame: ConnectionFrame): boolean {
    if (frame.kind === "open") {
      if (this.#unlinking) link.send(frames.refuse(frame.conn, 503, [], ""));
      else this.#engine.open(link, frame.conn, frame.handshake);
      return true;
    }
    const connection = this.#engine.find(link, frame.conn);
    if (connection?.mustWait("packet" in frame ? frame.packet : undefined)) return false;
    if (connection) this.#apply(connection, frame);
    return true;
  }

  #apply(connection: Connection, frame: Exclude<ConnectionFrame, { kind: "open" }>): void {
    switch (frame.kind) {
      case "data":
        return connection.receive(frame.packet);
      case "enter":
        return connection.enter(frame.namespace, frame.id, frame.packet);
      case "restore":
        return connection.enter(frame.namespace, frame.id, frame.packet, frame.from);
      case "release":
        return void this.#releaser?.release(connection, frame.timeout, frame.optional).catch(rethrow);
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
        return this.#engine.remove(connection, frame.reason);
      case "admitted":
        return this.#recovery?.replay(connection, frame.namespace, frame.token);
    }
    const socket = connection.entry(frame.namespace)?.socket;
    if (!socket?.connected) return;
    if (frame.kind === "disconnected") {
      connection.exit(frame.namespace);
      socketInternals(socket)._onclose("server namespace disconnect");
    } else if (frame.kind === "joined") {
      adapterOf(socket.nsp).joined(socket.id, new Set(frame.rooms));
    } else {
      adapterOf(socket.nsp).left(socket.id, frame.rooms);
    }
  }
}
