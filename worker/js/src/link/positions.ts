// Numbers a worker's operations, and tracks which nodes may have missed some.

import type { Member } from "../wire/inbound.js";
import type { Link } from "./link.js";

/** The positions of the last operations at one moment. */
export interface Mark {
  readonly last: number;
  /** Of those in every node's journal. */
  readonly shared: number;
  /** Of those that another worker's connected client could miss. */
  readonly visible: number;
}

export class Positions {
  #last = 0;
  #shared = 0;
  #visible = 0;
  #withAcks = 0;
  #hasLinked = false;
  #lostOnlyNode = false;
  /** For each node without a link, the other links that were open when it lost that. */
  readonly #survivors = new Map<Member["node"], WeakSet<Link>>();

  /** The position of the last operation for all nodes. */
  get shared(): number {
    return this.#shared;
  }

  /** The position of the last one of those that a connected client could miss. */
  get visible(): number {
    return this.#visible;
  }

  get mark(): Mark {
    return { last: this.#last, shared: this.#shared, visible: Math.max(this.#visible, this.#withAcks) };
  }

  /** The position for a broadcast with acks, which no journal has. */
  nextWithAcks(): number {
    if (this.#hasLinked) this.#withAcks = this.#last + 1;
    return this.next();
  }

  /** The position for an operation that one node receives. */
  next(): number {
    return ++this.#last;
  }

  /** The position for an operation that all nodes receive. Those before the first link concern no client. */
  nextShared({ visible = true } = {}): number {
    if (this.#hasLinked) this.#shared = this.#last + 1;
    if (visible) this.#visible = this.#shared;
    return this.next();
  }

  lost(node: Member["node"], others: readonly Link[]): void {
    this.#survivors.set(node, new WeakSet(others));
  }

  /** Records that the cluster's only node was silent while this worker ran. */
  lostOnlyNode(): void {
    this.#lostOnlyNode = true;
  }

  /** Records a new link. Returns whether its node was at fault, because the worker went on without it. */
  linked(node: Member["node"], others: readonly Link[]): boolean {
    this.#hasLinked = true;
    const survivors = this.#survivors.get(node);
    this.#survivors.delete(node);
    const wasOnlyNode = this.#lostOnlyNode;
    this.#lostOnlyNode = false;
    return wasOnlyNode || others.some((link) => survivors?.has(link) ?? true);
  }
}
