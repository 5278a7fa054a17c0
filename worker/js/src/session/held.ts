// A worker's part in the sessions that the cluster holds.
//
// `socket.emit` goes to the socket's node only. In case that node is lost, the worker keeps the events that the client
// may not have received, and copies them to another node when the socket disconnects.

import type { Socket } from "socket.io";
import { connectionOf } from "../engine/connection.js";
import type { Cluster } from "../link/cluster.js";
import type { Link } from "../link/link.js";
import { frames } from "../wire/outbound.js";
import { copyOf, type Packet, sizeOf } from "../wire/packet.js";
import { Reports, type Session } from "./reports.js";

/** Above this total, each session keeps only its equal share of it. */
const KEPT_BYTES = 16 * 1024 * 1024;
/** The most that a client may miss. */
const SESSION_BYTES_MAX = 4 * 1024 * 1024;

interface Held extends Session {
  bytes: number;
  /** `last` at the client's previous pong. */
  lastAtPong: number;
}

export class HeldSessions {
  readonly #cluster: Cluster;
  readonly #reports: Reports;
  readonly #sessions = new Map<Socket, Held>();
  readonly #byId = new Map<string, Socket>();
  #bytes = 0;

  /**
   * `saveState` is called before a session is backed up. It must call `noteSaved` if the socket's state has changed.
   */
  constructor(cluster: Cluster, saveState: (socket: Socket) => void) {
    this.#cluster = cluster;
    this.#reports = new Reports(cluster, saveState);
  }

  addLink(link: Link): void {
    this.#reports.addLink(link);
  }

  open(socket: Socket, claim: number): void {
    const id = connectionOf(socket).entry(socket.nsp.name)?.id ?? socket.id;
    const { link } = connectionOf(socket);
    this.#sessions.set(socket, { id, socket, link, claim, last: 0, changes: 0, emits: [], bytes: 0, lastAtPong: 0 });
    this.#byId.set(id, socket);
  }

  /** The socket that the nodes know under `id`, if it has its session under a claim before `claim`. */
  outdated(id: string, claim: number): Socket | undefined {
    const socket = this.#byId.get(id);
    return (this.claimOf(socket) ?? claim) < claim ? socket : undefined;
  }

  /** Undefined if the cluster does not hold the socket's session. */
  claimOf(socket: Socket | undefined): number | undefined {
    return socket && this.#sessions.get(socket)?.claim;
  }

  /** Counts a join or a leave that was sent to the socket's node. */
  countChange(socket: Socket): void {
    const held = this.#sessions.get(socket);
    if (!held) return;
    held.changes++;
    this.#reports.noteChange(held);
  }

  noteSaved(socket: Socket, state: string): void {
    const held = this.#sessions.get(socket);
    if (held) this.#reports.save(held, state);
  }

  emit(socket: Socket, packet: Packet): void {
    const held = this.#sessions.get(socket);
    if (!held) return;
    const { link, conn } = connectionOf(socket);
    const position = this.#cluster.sendEmit(link, frames.emit(conn, held.id, held.last, packet));
    held.emits.push({ position, previous: held.last, packet: copyOf(packet) });
    held.last = position;
    const bytes = sizeOf(packet);
    this.#reports.noteEmit(held, bytes);
    connectionOf(socket).noteOutput();
    this.#count(held, bytes);
    const most = Math.min(SESSION_BYTES_MAX, this.#bytes > KEPT_BYTES ? KEPT_BYTES / this.#sessions.size : Infinity);
    if (held.bytes > most) this.#dropWhile(held, () => held.bytes > 0.75 * most);
  }

  /** A pong replies to a ping that followed the previous pong, so the client has the events from before that. */
  confirm(socket: Socket): void {
    const held = this.#sessions.get(socket);
    if (!held) return;
    this.#dropWhile(held, (position) => position <= held.lastAtPong);
    held.lastAtPong = held.last;
  }

  /** Sends the nodes the last state of a socket that has disconnected. An empty one ends the session. */
  park(socket: Socket, state: string): void {
    const held = this.#sessions.get(socket);
    if (held) this.#park(socket, held, state);
  }

  /** Returns a function that stores the socket's present state for recovery (PARK). It still works after `forget`. */
  deferPark(socket: Socket, encode: () => string): () => void {
    const held = this.#sessions.get(socket);
    if (!held) return () => {};
    const state = encode();
    return () => this.#park(socket, held, state);
  }

  #park(socket: Socket, held: Held, state: string): void {
    this.#reports.forget(held, true);
    const others = this.#cluster.preferred.filter((link) => link !== connectionOf(socket).link);
    const staying = others.filter((link) => !link.draining);
    const candidates = staying.length > 0 ? staying : others;
    const backup = state ? candidates[Math.floor(Math.random() * candidates.length)] : undefined;
    for (const { position, previous, packet } of held.emits)
      backup?.send(frames.at(position, frames.emit(0, held.id, previous, packet)));
    // A node that has closed the connection keeps the socket until now.
    connectionOf(socket).link.noteChange();
    this.#cluster.sendPark(frames.park(socket.nsp.name, held.id, held, Buffer.from(state)));
  }

  /** Ends a session that this worker cannot restore. */
  discard(namespace: string, id: string, claim: number): void {
    this.#cluster.sendPark(frames.park(namespace, id, { claim, last: 0, changes: 0 }, Buffer.alloc(0)));
  }

  forget(socket: Socket): void {
    const held = this.#sessions.get(socket);
    if (!held) return;
    this.#reports.forget(held, false);
    this.#bytes -= held.bytes;
    if (this.#byId.get(held.id) === socket) this.#byId.delete(held.id);
    this.#sessions.delete(socket);
  }

  #dropWhile(held: Held, condition: (position: number) => boolean): void {
    let dropped = 0;
    for (const { position, packet } of held.emits) {
      if (!condition(position)) break;
      this.#count(held, -sizeOf(packet));
      dropped++;
    }
    held.emits.splice(0, dropped);
  }

  #count(held: Held, bytes: number): void {
    held.bytes += bytes;
    this.#bytes += bytes;
  }
}
