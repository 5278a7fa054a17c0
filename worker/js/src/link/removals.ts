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
 * For how long (10 min, as on the nodes) the worker remembers another worker's bulk join, leave or disconnect. Until
 * then, it lists that operation on each new link, so that the node applies it before this worker's operations.
 */
const NAMED_TICKS = 2400;
const SENDERS_MAX = 1024;

export class Removals {
  /** The last bulk join, leave or disconnect of each other worker or emitter, oldest first. */
  readonly #latest = new Map<string, Removal & { version: number; tick: number }>();
  #version = 0;
  /**
   * How far the other workers' bulk operations have been listed in AFTER frames, as values of `#version`: `#sent` for
   * the frames sent to the nodes, and `#kept` for those in the resend backlog.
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
   * Returns the AFTER frame to send before the next operation, or undefined if none is needed. It lists the newly
   * announced bulk joins, leaves and disconnects of other workers and emitters, which a node must apply first.
   */
  takeUnsent(): Buffer | undefined {
    const stamp = this.#since(this.#sent);
    this.#sent = this.#version;
    return stamp;
  }

  /**
   * Returns the AFTER frame to keep in the resend backlog before the next operation, if one is needed. It lists the
   * bulk operations of other workers and emitters that no frame in the backlog has listed yet.
   */
  takeUnkept(): Buffer | undefined {
    const stamp = this.#since(this.#kept);
    this.#kept = this.#version;
    return stamp;
  }

  /**
   * Returns the AFTER frame for a new link. It makes the node first apply all recent bulk joins, leaves and disconnects
   * of other workers and emitters, and so replaces the AFTER frames that the resend backlog has dropped.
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
