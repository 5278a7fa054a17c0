// Tracks "removals": the bulk joins, leaves and disconnects of other workers and emitters, as announced by the nodes.
// The worker lists them in a "stamp" (an AFTER frame) before its next operation, and a node applies that operation only
// after them.
//
// Invariant: a stamp lists only removals that were announced before its operation was issued, so no two stamps wait for
// each other.

import type { Removal } from "../wire/inbound.js";
import { frames } from "../wire/outbound.js";
import { tickCount } from "./ticks.js";

/**
 * For how long another worker's bulk join, leave or disconnect is still listed to a new link: 10 min, as on the nodes.
 */
const NAMED_TICKS = 2400;
const SENDERS_MAX = 1024;

export class Removals {
  /** The last bulk join, leave or disconnect of each other worker or emitter, oldest first. */
  readonly #latest = new Map<string, Removal & { version: number; tick: number }>();
  #version = 0;
  /**
   * The last `#version` that an AFTER frame has covered on the links (`#sent`), and in the resend backlog (`#kept`).
   */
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

  /**
   * Returns the AFTER frame to send before the next operation. It lists the bulk joins, leaves and disconnects of other
   * workers and emitters that no frame on the links has listed yet. Undefined if there are none.
   */
  takeUnsent(): Buffer | undefined {
    const stamp = this.#since(this.#sent);
    this.#sent = this.#version;
    return stamp;
  }

  /** As `takeUnsent`, but returns the AFTER frame to keep in the resend backlog before the next operation. */
  takeUnkept(): Buffer | undefined {
    const stamp = this.#since(this.#kept);
    this.#kept = this.#version;
    return stamp;
  }

  /**
   * Records a new link. Returns an AFTER frame that lists the recent bulk joins, leaves and disconnects of other
   * workers and emitters. It replaces the AFTER frames that the resend backlog has dropped.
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
