// Assembles a worker, and routes what the nodes send to its parts.

import { randomInt } from "node:crypto";
import { hostname } from "node:os";
import { setImmediate as nextTurn } from "node:timers/promises";
import type { Server, Socket } from "socket.io";
import { adapterOf } from "./adapter/adapter.js";
import { Broadcaster } from "./adapter/broadcaster.js";
import { installAdapter } from "./adapter/install.js";
import { Peers } from "./adapter/peers.js";
import { bindEngine } from "./engine/bind.js";
import type { Connection } from "./engine/connection.js";
import { Engine } from "./engine/engine.js";
import { type Report, StarlingError, warningPrinter } from "./errors.js";
import { History } from "./history.js";
import { serverInternals, socketInternals } from "./internals.js";
import { Cluster, type ClusterHandler } from "./link/cluster.js";
import { type Link, WINDOW } from "./link/link.js";
import { Recovery } from "./recovery/recovery.js";
import { differences } from "./settings.js";
import type { HistoryPage, HistoryQuery, HistoryRange, JoinResult, Starling, StarlingOptions } from "./types.js";
import type { ConnectionFrame, NodeSettings } from "./wire/inbound.js";
import { frames, milliseconds } from "./wire/outbound.js";

const ID_ALPHABET = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
const BUFFER_BYTES = 64 * 1024 * 1024;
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
  readonly #recovery: Recovery | undefined;
  readonly #history: History;
  readonly #reportedDifferences = new Set<string>();
  #settings: NodeSettings | undefined;
  #closing: Promise<void> | undefined;
  #unlinking: Promise<void> | undefined;

  /** Takes over the server's engine and adapter at once, so the application may go on before the links are open. */
  constructor(io: Server, url: URL, options: StarlingOptions) {
    const serverOptions = serverInternals(io)._opts;
    const report = (this.#report = options.onWarning ?? warningPrinter());
    const bufferMax = options.maxBufferSize ?? BUFFER_BYTES;
    const cluster = (this.#cluster = new Cluster({ url, key: options.key, bufferMax, report }, this.#handler(options)));
    const broadcaster = (this.#broadcaster = new Broadcaster(cluster, report));
    const peers = (this.#peers = new Peers(this.id, cluster, report));
    const duration = serverOptions.connectionStateRecovery?.maxDisconnectionDuration;
    this.#io = io;
    this.#recovery = duration === undefined ? undefined : new Recovery(this.id, duration, cluster, peers, report);
    this.#history = new History(cluster, broadcaster, report);
    this.#engine = new Engine({ ...serverOptions }, () => void this.#unlink());
    bindEngine(io, this.#engine, report, () => this.#compareSettings());
    installAdapter(io, { cluster, broadcaster, peers, recovery: this.#recovery }, report);
  }

  get nodes(): string[] {
    return this.#cluster.nodes;
  }

  async start(timeout: number, ready: Promise<unknown> = Promise.resolve()): Promise<void> {
    try {
      await this.#cluster.start(timeout);
    } catch (error) {
      await this.#unlink();
      throw error;
    }
    // The application registers its middleware and handlers after the `await`, and no client may get past them.
    void ready.then(() => setImmediate(() => this.#engine.start()));
  }

  join(socket: Socket, room: string | number, range: HistoryRange): Promise<JoinResult> {
    return this.#history.join(socket, room as string, range);
  }

  history(room: string | number, query: HistoryQuery): Promise<HistoryPage> {
    return this.#history.read(String(room), query);
  }

  close({ window = CLOSE_WINDOW_MS } = {}): Promise<void> {
    return (this.#closing ??= this.#drain(milliseconds(window)));
  }

  async #drain(window: number): Promise<void> {
    this.#cluster.stopDialling();
    this.#cluster.sendToAll(frames.stop(window));
    // After the sync no handshake for this worker is still on its way.
    await atMost(
      window + CLOSE_GRACE_MS,
      this.#cluster.sync().then(() => this.#engine.empty()),
    );
    this.#engine.close();
    await this.#unlink();
  }

  #unlink(): Promise<void> {
    this.#cluster.stopDialling();
    return (this.#unlinking ??= (async () => {
      await nextTurn();
      const sent = Promise.all([this.#peers.flushed(), this.#broadcaster.confirmed()]);
      await atMost(
        CLOSE_GRACE_MS,
        sent.then(() => this.#cluster.sync()),
      );
      this.#recovery?.close();
      await this.#cluster.close();
    })());
  }

  #handler({ name = `${hostname()}:${process.pid}`, standby = false }: StarlingOptions): ClusterHandler {
    return {
      hello: () => {
        const position = { seq: this.#recovery?.seq ?? 0, number: this.#broadcaster.number };
        return { id: this.id, name, window: WINDOW, standby, pongs: true, ...position };
      },
      welcome: (settings) => {
        this.#settings = settings;
        this.#broadcaster.historyRooms = settings.history;
        this.#compareSettings();
      },
      connectionFrame: (link, frame) => this.#route(link, frame),
      relayed: (sender, bytes) => this.#peers.receive(sender, bytes),
      workersChanged: () => {
        for (const peer of this.#peers.refresh()) this.#recovery?.backfill(peer);
      },
      closed: (link) => {
        this.#broadcaster.linkClosed(link);
        this.#engine.removeAll(link, "transport close");
      },
    };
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
      case "pong":
        return connection.pong();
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

async function atMost(ms: number, work: Promise<unknown>): Promise<void> {
  let timer;
  await Promise.race([work, new Promise((resolve) => (timer = setTimeout(resolve, milliseconds(ms))))]);
  clearTimeout(timer);
}
