// Finds the workers that no responding node reaches but that may still have clients, as on a paused machine.
//
// Invariant: a worker that has announced its exit, or that its own node no longer lists, is not absent.

import type { Member, NodeSettings } from "../wire/inbound.js";
import { TICK_MS, tickCount } from "./ticks.js";

/**
 * How long a machine may be silent before it counts as gone: Socket.IO's default `pingInterval` plus `pingTimeout`. It
 * applies until a node has sent its actual settings.
 */
const DEFAULT_PATIENCE_MS = 45_000;

/** The part of a link that is needed here. */
export interface Witness {
  readonly responsive: boolean;
  /** The tick of the node's last sign of life. */
  readonly lastSign: number;
}

type Node = Member["node"];

interface Listing {
  link: Witness;
  workers: string[];
  /** Those that the node supervises. */
  own: string[];
  /** Present once the link has ended. */
  lastSign?: number;
}

export class Absences {
  readonly #listings = new Map<Node, Listing>();
  readonly #departed = new Set<string>();
  #patienceMs = DEFAULT_PATIENCE_MS;

  /** How many ticks a machine can be silent before it counts as gone. By then its clients have timed out. */
  get patience(): number {
    return Math.ceil(this.#patienceMs / TICK_MS);
  }

  /**
   * The other workers that are linked only to silent nodes. They are `absent` while they may still have clients, and
   * `expired` once those nodes have been silent for so long (`patience`) that the clients have timed out.
   */
  get workers(): { absent: Set<string>; expired: Set<string> } {
    const [absent, expired, reached] = [new Set<string>(), new Set<string>(), new Set<string>()];
    for (const { link, workers, lastSign } of this.#listings.values()) {
      const age = tickCount() - (lastSign ?? link.lastSign);
      for (const worker of workers) {
        if (link.responsive && lastSign === undefined) reached.add(worker);
        else (age < this.patience ? absent : expired).add(worker);
      }
    }
    for (const worker of [...reached, ...this.#departed]) for (const set of [absent, expired]) set.delete(worker);
    return { absent, expired };
  }

  /** Sets how long a machine may be silent before it counts as gone: the node's ping interval plus ping timeout. */
  configure({ ping_interval_ms, ping_timeout_ms }: NodeSettings): void {
    this.#patienceMs = ping_interval_ms + ping_timeout_ms;
  }

  /** Takes a node's current lists. */
  listed(node: Node, link: Witness, workers: string[], own: string[]): void {
    const previous = this.#listings.get(node)?.own ?? [];
    for (const worker of previous) if (!workers.includes(worker)) this.#departed.add(worker);
    for (const worker of own) if (!previous.includes(worker)) this.#departed.delete(worker);
    this.#listings.set(node, { link, workers, own });
    this.#prune();
  }

  /** The lists of a node that `mayBeRunning` outlive its link. */
  unlinked(node: Node, link: Witness, mayBeRunning: boolean): void {
    const listing = this.#listings.get(node);
    if (listing?.link !== link) return;
    if (mayBeRunning) listing.lastSign = link.lastSign;
    else this.#listings.delete(node);
  }

  departed(worker: string): void {
    this.#departed.add(worker);
  }

  #prune(): void {
    for (const [node, { lastSign = Infinity }] of this.#listings) {
      if (tickCount() - lastSign > this.patience) this.#listings.delete(node);
    }
    const listings = [...this.#listings.values()];
    for (const worker of this.#departed) {
      if (!listings.some(({ workers }) => workers.includes(worker))) this.#departed.delete(worker);
    }
  }
}
