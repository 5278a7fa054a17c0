// Keeps a worker's numbered operations until every node has confirmed them, so that a new link can resend them.
//
// Invariant: an operation that is dropped before a node has confirmed it shows in that node's `lost`.

import type { Member } from "../wire/inbound.js";
import { markResent, type Resumption } from "../wire/outbound.js";
import { Losses } from "./losses.js";
import type { Mark } from "./positions.js";
import { Removals } from "./removals.js";

const BYTES_MAX = 32 * 1024 * 1024;
const SEGMENT_BYTES = 64 * 1024;
/** How long a node without a link is waited for: 30 s of the worker's running time. */
const ABSENT_TICKS_MAX = 120;
/** For how much longer the rooms of the dropped operations are recorded for it: 5 min. */
const RECORD_TICKS = 1200;
const NOTICE_BYTES_MAX = 4 * 1024 * 1024;
/** Each confirmation wakes a node and the worker. It is due once a second, or at each tick above a share of the limit. */
const CONFIRM = { ticks: 4, share: 1 / 64 };
const START: Mark = { last: 0, shared: 0, visible: 0 };

type Node = Member["node"];

interface Receiver {
  confirmed: Mark;
  /** The last tick at which operations are kept for it. */
  until: number;
}

export class Backlog {
  readonly removals = new Removals();
  readonly #positions: { readonly mark: Mark };
  readonly #capacity: number;
  #bytesMax: number;
  readonly #receivers = new Map<Node, Receiver>();
  /** Copies, oldest first. The frames themselves would keep the slabs of all other output alive. */
  readonly #segments: { frames: Buffer; end: Mark }[] = [];
  readonly #losses: Losses;
  #bytes = 0;
  #recent: Buffer[] = [];
  #recentBytes = 0;
  #dropped = START;
  #ticks = 0;
  /** The last tick at which at most one node had a link. */
  #cutOffAt = 0;

  /** All of it must fit into the buffer of a new link, which has `bufferMax` bytes. */
  constructor(positions: { readonly mark: Mark }, bufferMax: number) {
    this.#positions = positions;
    this.#bytesMax = this.#capacity = Math.min(BYTES_MAX, bufferMax / 2);
    this.#losses = new Losses(Math.min(NOTICE_BYTES_MAX, bufferMax / 4));
  }

  /** Whether any node can still receive every operation. */
  get isIntact(): boolean {
    return this.#awaited().some(({ confirmed }) => confirmed.last >= this.#dropped.visible);
  }

  /** Whether the nodes should confirm their operations at this tick. */
  get isConfirmationDue(): boolean {
    return this.#ticks % CONFIRM.ticks === 0 || this.#bytes > CONFIRM.share * this.#bytesMax;
  }

  /** Follows the memory budget of the instance. */
  limitTo(bytes: number): void {
    this.#bytesMax = Math.min(this.#capacity, bytes);
  }

  /** Takes the result of `frames.at` for the newest position. Operations before the first link concern no client. */
  keep(numbered: Buffer): void {
    if (this.#receivers.size === 0) return;
    const stamp = this.removals.takeUnkept();
    if (stamp) this.#recent.push(stamp);
    this.#recent.push(numbered);
    this.#recentBytes += (stamp?.length ?? 0) + numbered.length;
    if (this.#recentBytes >= SEGMENT_BYTES) this.#seal();
  }

  /** Starts to keep operations for a node that has never had a link. */
  listed(node: Node): void {
    if (!this.#receivers.has(node)) this.unlinked(node);
  }

  /** Returns what a new link to the node must state in HELLO, and the frames that follow that. */
  linked(node: Node): { resumption: Resumption; notices: Buffer | undefined; resent: Buffer[] } {
    const confirmed = this.#confirmedBy(node);
    this.#receivers.set(node, { confirmed, until: Infinity });
    this.#seal();
    const { shared, visible } = this.#dropped;
    const lost = visible > confirmed.last ? visible : 0;
    const missed = lost > 0 ? this.#losses.since(confirmed.last) : undefined;
    const stamp = this.removals.linked();
    const kept = this.#segments.filter(({ end }) => end.last > confirmed.last).map(({ frames }) => markResent(frames));
    return {
      resumption: { after: Math.max(confirmed.shared, shared), lost, ...(missed && { notices: missed.notices }) },
      notices: missed?.run,
      resent: stamp && this.#dropped.last > confirmed.last ? [stamp, ...kept] : kept,
    };
  }

  unlinked(node: Node): void {
    this.#receivers.set(node, { confirmed: this.#confirmedBy(node), until: this.#ticks + ABSENT_TICKS_MAX });
  }

  /** Whether the backlog still has every operation that the node has not confirmed. */
  canResend(node: Node): boolean {
    this.#seal();
    return this.#dropped.visible <= this.#confirmedBy(node).last;
  }

  /** Whether the node has not confirmed the last operation of a kind. */
  lacks(node: Node, kind: keyof Mark): boolean {
    return this.#positions.mark[kind] > this.#confirmedBy(node).last;
  }

  /** Returns the function that records that the node has every operation up to this moment. */
  confirmation(node: Node): () => void {
    const [mark, receiver] = [this.#positions.mark, this.#receivers.get(node)];
    this.#seal();
    return () => void (receiver && (receiver.confirmed = mark));
  }

  tick(): void {
    this.#ticks++;
    const linked = [...this.#receivers.values()].filter(({ until }) => until === Infinity);
    if (linked.length < 2) this.#cutOffAt = this.#ticks;
    this.#seal();
  }

  #confirmedBy(node: Node): Mark {
    return this.#receivers.get(node)?.confirmed ?? START;
  }

  #awaited(): Receiver[] {
    return [...this.#receivers.values()].filter(({ until }) => this.#ticks <= until);
  }

  /** Whether a node that may return lacks operations up to a mark. A worker that is cut off expects every node back. */
  #isMissed(end: Mark): boolean {
    const receivers = [...this.#receivers.values()];
    const expected = receivers.filter(({ until }) => this.#ticks <= Math.max(until, this.#cutOffAt) + RECORD_TICKS);
    return expected.some(({ confirmed }) => confirmed.last < end.visible);
  }

  /** Ends the current segment, and drops those that no node needs or that exceed the limit. */
  #seal(): void {
    if (this.#recent.length > 0) {
      this.#segments.push({ frames: Buffer.concat(this.#recent), end: this.#positions.mark });
      this.#bytes += this.#recentBytes;
      [this.#recent, this.#recentBytes] = [[], 0];
    }
    const confirmed = Math.min(...this.#awaited().map((receiver) => receiver.confirmed.last));
    for (let oldest; (oldest = this.#segments[0]); this.#segments.shift()) {
      if (oldest.end.last > confirmed && this.#bytes <= this.#bytesMax) break;
      this.#bytes -= oldest.frames.length;
      this.#dropped = oldest.end;
      if (this.#isMissed(oldest.end)) this.#losses.add(oldest.frames);
      else this.#losses.forget(oldest.end.visible);
    }
  }
}
