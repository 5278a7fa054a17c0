// Tracks the removals that the nodes have announced: the bulk joins, leaves and disconnects of other senders. The
// worker lists them in a stamp before its next operation, and a node applies that operation only after them.
//
// Invariant: a stamp lists only removals that were announced before its operation was issued, so no two stamps wait for
// each other.

import type { Removal } from "../wire/inbound.js";
import { frames } from "../wire/outbound.js";
import { tickCount } from "./ticks.js";

/** How long a removal is still listed for a new link. The nodes use the same time: 10 min. */
const NAMED_TICKS = 2400;
const SENDERS_MAX = 1024;

export class Removals {
  /** The last removal of each sender, oldest first. */
  readonly #latest = new Map<string, Removal & { version: number; tick: number }>();
  #version = 0;
  /** The last `#version` that a stamp has covered on the links, and in the backlog. */
  #sent = 0;
  #kept = 0;

  note(removals: readonly Removal[]): void {
    for (const { sender, position } of removals) {
      if (position <= (this.#latest.get(sender)?.position ?? 0)) continue;
      this.#latest.delete(sender);
      this.#latest.set(sender, { sender, position, version: ++this.#version, tick: tickCount() });
      if (this.#latest.size > SENDERS_MAX) this.#latest.delete(this.#latest.keys().next().value!);
    }
  }

  /** The stamp that all links need before the next operation. */
  takeUnsent(): Buffer | undefined {
    const stamp = this.#since(this.#sent);
    this.#sent = this.#version;
    return stamp;
  }

  /** The stamp that the backlog needs before the next operation. */
  takeUnkept(): Buffer | undefined {
    const stamp = this.#since(this.#kept);
    this.#kept = this.#version;
    return stamp;
  }

  /**
   * Records a new link. Returns a stamp of all recent removals, which replaces the stamps that the backlog has dropped.
   */
  linked(): Buffer | undefined {
    for (const [sender, { tick }] of this.#latest) if (tickCount() - tick > NAMED_TICKS) this.#latest.delete(sender);
    this.#sent = Math.min(this.#sent, this.#kept);
    return this.#since(0);
  }

  #since(version: number): Buffer | undefined {
    if (version === this.#version) return undefined;
    const newer = [...this.#latest.values()].filter((removal) => removal.version > version);
    return newer.length > 0 ? frames.after(newer) : undefined;
  }
}
