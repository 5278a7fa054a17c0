// Finds the workers that no responding node reaches but that may still have clients, as on a paused machine.
//
// Invariant: a worker that has announced its exit, or that its own node no longer lists, is not absent.

import type { Member } from "../wire/inbound.js";
import { tickCount } from "./ticks.js";

/** A query waits for an absent worker or a silent node until this long after the last sign of life: 5 s. */
export const PATIENCE_TICKS = 20;
/** After this long an absent worker counts as gone: 10 s. */
export const ABSENT_TICKS_MAX = 40;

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

  /** The absent workers, each with the number of ticks since its last sign of life. */
  get workers(): Map<string, number> {
    const [absent, reached] = [new Map<string, number>(), new Set<string>()];
    for (const { link, workers, lastSign } of this.#listings.values()) {
      const age = tickCount() - (lastSign ?? link.lastSign);
      for (const worker of workers) {
        if (link.responsive && lastSign === undefined) reached.add(worker);
        else if (age < (absent.get(worker) ?? ABSENT_TICKS_MAX)) absent.set(worker, age);
      }
    }
    for (const worker of [...reached, ...this.#departed]) absent.delete(worker);
    return absent;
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
      if (tickCount() - lastSign >= ABSENT_TICKS_MAX) this.#listings.delete(node);
    }
    const listings = [...this.#listings.values()];
    for (const worker of this.#departed) {
      if (!listings.some(({ workers }) => workers.includes(worker))) this.#departed.delete(worker);
    }
  }
}
