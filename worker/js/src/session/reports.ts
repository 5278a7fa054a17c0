// Reports the state of each recoverable session to a second node, its backup, so that the session survives the loss of
// this worker together with its node. When the session changes, the worker withdraws the report (marks it as outdated
// on all nodes) until it has sent a new one.
//
// Invariants:
// - After a join, a leave or an emit, every link carries the withdrawal before any later frame.
// - A report has the socket's `data` as it was after the last emit that the report covers.
// - A session above the limits of `ReportRate` counts as busy. It has no report, and so costs no frames.

import type { Socket } from "socket.io";
import type { Cluster } from "../link/cluster.js";
import type { Link } from "../link/link.js";
import { onTick } from "../link/ticks.js";
import { performance, soon } from "../timers.js";
import { frames, type SessionReport } from "../wire/outbound.js";
import { type Packet, sizeOf } from "../wire/packet.js";
import { BYTES_PER_SECOND, ReportRate } from "./report_rate.js";

/**
 * A session is reported to its backup node this many ticks after its start, its last join or leave, or its last emit
 * that exceeded the limits on backup traffic (`ReportRate`).
 */
const QUIET_TICKS = 3;

export interface Session extends SessionReport {
  /** The id under which the nodes know the socket. It differs if the workers have once recovered the session. */
  readonly id: string;
  readonly socket: Socket;
  readonly link: Link;
  /** The events that the client may not have received. */
  emits: { position: number; previous: number; packet: Packet }[];
}

interface Status {
  readonly session: Session;
  state: string;
  /** That of the last report or withdrawal, or 0. */
  serial: number;
  isReported: boolean;
  /** Whether the nodes have been notified that the session has no backup, as it exceeds `ReportRate`'s limits. */
  isBusy: boolean;
  readonly rate: ReportRate;
  dueTick: number;
  backup: Link | undefined;
  backupHasState: boolean;
  /** The position of the last event that was considered for the backup. */
  copied: number;
}

export class Reports {
  readonly #cluster: Cluster;
  readonly #saveState: (socket: Socket) => void;
  readonly #statuses = new Map<Session, Status>();
  readonly #pending = new Set<Status>();
  /** The sessions that have just been sent an event. The next microtask updates their copies on the backup nodes. */
  readonly #emitted = new Set<Status>();
  /**
   * A random number that selects the backup node, so that different workers choose different nodes. It is the same for
   * all of this worker's sessions, so that their reports go to few nodes and can share network writes.
   */
  readonly #choice = Math.random();
  /** The links whose nodes take reports, and those of them that were fit to be backups at the last tick. */
  #links: Link[] = [];
  #fit: Link[] = [];
  #stopTicks: (() => void) | undefined;
  #ticks = 0;
  #serial = 0;

  /** `saveState` is called before a session is backed up. It must call `save` if the socket's state has changed. */
  constructor(cluster: Cluster, saveState: (socket: Socket) => void) {
    this.#cluster = cluster;
    this.#saveState = saveState;
  }

  /** The node may have missed withdrawals, and may even have recovered some of these sessions. */
  addLink(link: Link): void {
    this.#dropEndedLinks();
    this.#links.push(link);
    for (const { session, serial } of this.#statuses.values())
      if (serial > 0) link.send(frames.report(session, serial, "withdrawn"));
  }

  /** Takes a session's new state. It is reported from the first one on. */
  save(session: Session, state: string): void {
    const status = this.#statuses.get(session) ?? this.#open(session);
    if (!status) return;
    status.state = state;
    status.backupHasState = false;
    if (status.isReported && status.backup) this.#report(status, status.backup);
  }

  /** Marks the session's copy on its backup node as outdated. Call it directly after a join or a leave. */
  noteChange(session: Session): void {
    const status = this.#statuses.get(session);
    if (!status) return;
    status.dueTick = this.#ticks + QUIET_TICKS;
    if (status.isReported) this.#withdraw(status, false);
  }

  /**
   * Marks the session's copy on its backup node as outdated. Call it directly after an emit. The copy is renewed only
   * in a microtask, because the calling code may still change `socket.data`.
   */
  noteEmit(session: Session, bytes: number): void {
    const status = this.#statuses.get(session);
    if (!status) return;
    if (status.isReported) this.#withdraw(status, true);
    if (this.#links.length < 2) return;
    status.rate.add(bytes);
    if (this.#emitted.size === 0) soon(this.#renew);
    this.#emitted.add(status);
  }

  /** A session that is not parked has moved to another worker. */
  forget(session: Session, isParked: boolean): void {
    const status = this.#statuses.get(session);
    if (!status) return;
    this.#statuses.delete(session);
    this.#pending.delete(status);
    this.#emitted.delete(status);
    if (status.serial > 0 && !isParked) {
      const frame = frames.report(session, ++this.#serial, "withdrawn", "");
      for (const link of this.#share(frame)) link.send(frame);
    }
    if (this.#statuses.size > 0) return;
    this.#stopTicks?.();
    this.#stopTicks = undefined;
  }

  /**
   * Notifies the nodes that the session's copy on its backup node is outdated. With `lazy`, the frame may be delayed
   * for all nodes but the backup.
   */
  #withdraw(status: Status, lazy: boolean): void {
    status.isReported = false;
    status.serial = ++this.#serial;
    this.#pending.add(status);
    const frame = frames.report(status.session, status.serial, status.isBusy ? "busy" : "withdrawn");
    for (const link of this.#share(frame))
      link.send(frame, false, lazy && link !== status.backup ? this.#cluster.holdMs : 0);
  }

  readonly #renew = (): void => {
    const now = performance.now();
    for (const status of this.#emitted) {
      this.#emitted.delete(status);
      const { backup, rate, state } = status;
      if (!rate.admits(now) || state.length > BYTES_PER_SECOND) this.#postpone(status);
      else if (status.dueTick <= this.#ticks && backup && this.#fit.includes(backup)) this.#saveAndReport(status, backup);
    }
  };

  #postpone(status: Status): void {
    status.dueTick = this.#ticks + QUIET_TICKS;
    if (status.isBusy) return;
    status.isBusy = true;
    this.#withdraw(status, true);
  }

  /** As `Cluster.share`, for the nodes that take reports. Those with carried links all do. */
  #share(frame: Buffer): Link[] {
    return this.#cluster.share(frame).filter((link) => this.#links.includes(link));
  }

  #open(session: Session): Status | undefined {
    if (!this.#links.includes(session.link)) return undefined;
    const status: Status = {
      session,
      state: "",
      serial: 0,
      isReported: false,
      isBusy: false,
      rate: new ReportRate(),
      dueTick: this.#ticks + QUIET_TICKS,
      backup: undefined,
      backupHasState: false,
      copied: 0,
    };
    this.#statuses.set(session, status);
    this.#pending.add(status);
    this.#stopTicks ??= onTick(() => this.#tick());
    return status;
  }

  #dropEndedLinks(): void {
    const open = this.#cluster.links;
    this.#links = this.#links.filter((link) => open.includes(link));
  }

  #tick(): void {
    this.#ticks++;
    this.#dropEndedLinks();
    const fit = this.#links.filter((link) => link.responsive && !link.draining);
    for (const unfit of this.#fit.filter((link) => !fit.includes(link)))
      for (const status of this.#statuses.values()) if (status.backup === unfit) this.#pending.add(status);
    this.#fit = fit;
    if (this.#links.length < 2) return;
    for (const status of this.#pending) {
      const backup = status.dueTick <= this.#ticks && this.#backupFor(status);
      if (backup) this.#saveAndReport(status, backup);
    }
  }

  #backupFor({ session, backup }: Status): Link | undefined {
    if (backup && this.#fit.includes(backup)) return backup;
    const others = this.#fit.filter((link) => link !== session.link);
    return others[Math.floor(this.#choice * others.length)];
  }

  #saveAndReport(status: Status, backup: Link): void {
    const { state, session } = status;
    if (session.last !== status.copied) this.#saveState(session.socket);
    // Stop if the socket is gone: saving can warn about unsaved data, and a listener may then have disconnected it.
    if (!this.#pending.delete(status)) return;
    if (status.state !== state) status.rate.add(status.state.length);
    this.#report(status, backup);
  }

  #report(status: Status, backup: Link): void {
    const { session } = status;
    const isSame = backup === status.backup;
    copyEmits(session, backup, isSame ? status.copied : 0);
    status.serial = ++this.#serial;
    const frame = frames.report(session, status.serial, "quiet");
    // The socket's own node announces every change from now on.
    session.link.send(frame);
    backup.send(isSame && status.backupHasState ? frame : frames.report(session, status.serial, "quiet", status.state));
    status.backup = backup;
    status.copied = session.last;
    status.isReported = status.backupHasState = true;
    status.isBusy = false;
  }
}

/**
 * Sends the backup node the session's newest events after position `after`, up to a size limit. A client that has
 * missed older ones cannot recover from the backup, and gets a new session.
 */
function copyEmits({ id, emits }: Session, backup: Link, after: number): void {
  let first = emits.length;
  for (let bytes = 0; first > 0; first--) {
    const { position, packet } = emits[first - 1]!;
    bytes += sizeOf(packet);
    if (position <= after || bytes > BYTES_PER_SECOND) break;
  }
  for (const { position, previous, packet } of emits.slice(first))
    backup.send(frames.at(position, frames.emit(0, id, previous, packet)));
}
