// Connection state recovery while any node or worker has revision 1 of the protocol. Every worker then holds all
// saved sessions and recent broadcasts, until the cluster has adopted the last of those sessions.
//
// Invariants: a broadcast is relayed on each link before it is sent there, so a worker has every entry that a node's
// token names; a session is restored only after its socket has ended, and only if no missed event is unknown.

import type { Socket } from "socket.io";
import type { Session } from "socket.io-adapter";
import type { Peers } from "../adapter/peers.js";
import type { Connection } from "../engine/connection.js";
import { messageOf, type Report, StarlingError } from "../errors.js";
import type { Cluster } from "../link/cluster.js";
import { clearInterval, performance, setInterval } from "../timers.js";
import { frames, type Target } from "../wire/outbound.js";
import { copyOf, type Packet, withLastArgument } from "../wire/packet.js";
import { formatToken, Log, type LogEntry, parseToken, type Token } from "./log.js";
import { namesOf } from "../wire/room_names.js";

const SWEEP_MS = 10_000;
/** Longer than a node holds a broadcast while a room's owner fails over. */
const FLUSH_TIMEOUT_MS = 5000;

interface Saved {
  pid: string;
  /** Rises with each change of the session, because copies arrive through several nodes in any order. */
  version: number;
  at: number;
  /** Undefined once the session has been restored. */
  state: { worker: string; namespace: string; sid: string; rooms: string[]; data: unknown } | undefined;
  /** Present if the session goes only to a client with the same credentials. */
  credentials?: string | undefined;
}

/** Workers' clocks differ, so a time is relayed as an age. */
const invert = <T extends { at: number }>(item: T): T => ({ ...item, at: performance.now() - item.at });

export class LegacyRecovery {
  readonly #id: string;
  readonly #duration: number;
  readonly #cluster: Cluster;
  readonly #peers: Peers;
  readonly #report: Report;
  readonly #log = new Log();
  readonly #sessions = new Map<string, Saved>();
  /** By namespace, the restored sessions of a connection that wait for the node's token. */
  readonly #resuming = new WeakMap<Connection, Map<string, { saved: Saved; token: Token }>>();
  readonly #credentials = new WeakMap<Socket, string>();
  /** Those of the client for which socket.io is about to call `restore`. */
  #claimant: string | undefined;
  readonly #sweeper = setInterval(() => this.#sweep(), SWEEP_MS).unref();
  #seq = 0;
  /** The connections that have such sessions. */
  readonly #connections = new Set<Socket["conn"]>();
  #unrevised = false;
  #neededUntil = 0;
  #lastFlush: Promise<unknown> = Promise.resolve();
  #nextFlush: Promise<unknown> | undefined;

  constructor(id: string, duration: number, cluster: Cluster, peers: Peers, report: Report) {
    this.#id = id;
    this.#duration = duration;
    this.#cluster = cluster;
    this.#peers = peers;
    this.#report = report;
    peers.onImmediate<LogEntry>("broadcast", (entry) => this.#log.add(invert(entry)));
    peers.onImmediate<Saved>("session", (saved) => {
      this.#prolong();
      if (saved.version > (this.#sessions.get(saved.pid)?.version ?? 0)) this.#sessions.set(saved.pid, invert(saved));
    });
    peers.onImmediate("needed", () => this.#prolong());
    peers.on("flush", (_body, respond) => respond?.([]));
  }

  /** The number of this worker's last recoverable broadcast. */
  get seq(): number {
    return this.#seq;
  }

  /** Notes a socket whose session the workers hold. */
  track({ conn }: Socket): void {
    if (conn.readyState === "closed" || this.#connections.has(conn)) return;
    this.#connections.add(conn.once("close", () => this.#connections.delete(conn)));
    this.#prolong();
  }

  /** Notes that the cluster now holds all sessions of the socket's connection. */
  untrack({ conn }: Socket): void {
    this.#connections.delete(conn);
  }

  awaitsReplay(connection: Connection): boolean {
    return Boolean(this.#resuming.get(connection)?.size);
  }

  workersChanged(): void {
    if (this.#unrevised) this.#prolong();
    this.#unrevised = !this.#cluster.revised;
  }

  /** Returns the broadcast's number, or 0 if no session can need it. */
  record(target: Target, local: boolean, original: Packet): number {
    if (!this.#unrevised && performance.now() > this.#neededUntil) return 0;
    const packet = copyOf(original);
    const entry = { worker: this.#id, seq: ++this.#seq, at: performance.now(), target, local, packet };
    this.#log.add(entry);
    this.#peers.flood("broadcast", invert(entry));
    return entry.seq;
  }

  /** Runs socket.io's `create` for a client whose session is bound to its `credentials`, if there are any. */
  async createSocket(credentials: string | undefined, create: () => Promise<Socket>): Promise<Socket> {
    this.#claimant = credentials;
    const socket = await create();
    if (credentials) this.#credentials.set(socket, credentials);
    return socket;
  }

  save(namespace: string, { pid, sid, rooms, data }: Omit<Session, "missedPackets">, socket: Socket | undefined): void {
    this.#update(pid, { worker: this.#id, namespace, sid, rooms, data }, socket && this.#credentials.get(socket));
  }

  /** The missed events are not returned here: they follow in `replay`, once the node delivers live events. */
  async restore(namespace: string, pid: string, offset: string): Promise<Session | null> {
    const [token, claimant] = [parseToken(offset), this.#claimant];
    if (!token) return null;
    await this.#flush();
    const { state, at = 0, credentials } = this.#sessions.get(pid) ?? {};
    if (credentials && claimant && credentials !== claimant) return null;
    if (state?.namespace !== namespace || performance.now() - at > this.#duration) return null;
    if (!this.#log.missed(token, this.#isLive, () => undefined)) return null;
    return { pid, sid: state.sid, rooms: state.rooms, data: state.data, missedPackets: [] };
  }

  /** Notes that socket.io has created a socket from the session. */
  resume(connection: Connection, namespace: string, pid: string, offset: string): void {
    const [saved, token] = [this.#sessions.get(pid), parseToken(offset)];
    if (!saved || !token) return;
    this.#resuming.set(connection, (this.#resuming.get(connection) ?? new Map()).set(namespace, { saved, token }));
  }

  /**
   * Sends the events between the client's token and the node's. The node holds the socket's other output until then.
   */
  replay(connection: Connection, namespace: string, nodeToken: string): void {
    const { link, conn } = connection;
    const { saved, token } = this.#resuming.get(connection)?.get(namespace) ?? {};
    this.#resuming.get(connection)?.delete(namespace);
    if (saved && this.#sessions.get(saved.pid) === saved) this.#update(saved.pid, undefined);
    const applied = parseToken(nodeToken);
    const limit = (worker: string) => applied?.get(worker) ?? (this.#cluster.reaches(link, worker) ? 0 : undefined);
    const missed = token && applied && this.#log.missed(token, this.#isLive, limit);
    if (!missed || !saved?.state) {
      this.#report(
        new StarlingError(
          "recovery_failed",
          "a recovering client was disconnected: its missed events could not be determined",
        ),
      );
      // Ending the connection here discards the session, so the client's next connection is a new one.
      link.send(frames.close(conn));
      link.send(frames.replay(conn, namespace, []));
      connection.closed("transport error");
      if (saved) this.#update(saved.pid, undefined);
      return;
    }
    const rooms = new Set(namesOf(saved.state.rooms));
    const packets = [];
    for (const { worker, seq, target, local, packet } of missed) {
      token.set(worker, seq);
      if (target.namespace !== namespace || (local && worker !== saved.state.worker) || !addresses(target, rooms))
        continue;
      packets.push(withLastArgument(packet, formatToken(token)));
    }
    link.send(frames.replay(conn, namespace, packets));
  }

  /** Sends a new peer what it cannot get from others: this worker's records and those of workers that have left. */
  backfill(peer: string): void {
    if (this.#connections.size > 0) this.#peers.sendTo(peer, "needed", undefined);
    for (const entry of this.#log.entries) {
      if (!this.#peers.has(entry.worker)) this.#peers.sendTo(peer, "broadcast", invert(entry));
    }
    for (const saved of this.#sessions.values()) {
      if (saved.state && !this.#peers.has(saved.state.worker)) {
        this.#share(() => this.#peers.sendTo(peer, "session", invert(saved)));
      }
    }
  }

  close(): void {
    clearInterval(this.#sweeper);
  }

  readonly #isLive = (worker: string) => worker === this.#id || this.#peers.has(worker);

  /**
   * Resolves when every node has applied what all workers had sent before the call. A client's new node may be behind
   * its old one and would repeat events, and the client may be back before its session was saved. Callers share rounds.
   */
  #flush(): Promise<unknown> {
    this.#nextFlush ??= this.#lastFlush.then(() => {
      this.#nextFlush = undefined;
      this.#peers.requireBarrier();
      return Promise.all([this.#cluster.sync(), this.#peers.requestReached("flush", undefined, FLUSH_TIMEOUT_MS)]);
    });
    return (this.#lastFlush = this.#nextFlush);
  }

  #update(pid: string, state: Saved["state"], credentials?: string): void {
    const version = Math.max(Date.now(), (this.#sessions.get(pid)?.version ?? 0) + 1);
    const saved = { pid, version, at: performance.now(), state, credentials };
    this.#sessions.set(pid, saved);
    this.#share(() => this.#peers.flood("session", invert(saved)));
  }

  #share(send: () => void): void {
    try {
      send();
    } catch (cause) {
      const message = `socket.data cannot be sent to other workers: ${messageOf(cause)}`;
      this.#report(new StarlingError("recovery_failed", message, { cause }));
    }
  }

  #prolong(): void {
    this.#neededUntil = performance.now() + this.#duration + 2 * SWEEP_MS;
  }

  #sweep(): void {
    if (this.#connections.size > 0) {
      this.#prolong();
      this.#peers.flood("needed", undefined);
    }
    const before = performance.now() - this.#duration;
    for (const [pid, { at }] of this.#sessions) if (at < before) this.#sessions.delete(pid);
    // A client's last event is older than its disconnect. A stock server keeps events for up to a minute longer, too.
    this.#log.expire(before - 60_000);
  }
}

function addresses({ rooms, except }: Target, joined: Set<string>): boolean {
  return (rooms.length === 0 || rooms.some((room) => joined.has(room))) && !except.some((room) => joined.has(room));
}
