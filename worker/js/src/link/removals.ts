// The bulk operations of other senders that the nodes have announced, and the stamps that name them.
//
// Invariant: a stamp names only what was announced before its operation was issued, so no two stamps wait for each other.

import type { Removal } from "../wire/inbound.js";
import { frames } from "../wire/outbound.js";
import { tickCount } from "./ticks.js";

/** The nodes name a removal for as long: 10 min. */
const NAMED_TICKS = 2400;
const SENDERS_MAX = 1024;

export class Removals {
  /** The last removal of each sender, oldest first. */
  readonly #latest = new Map<string, Removal & { version: number; tick: number }>();
  #version = 0;
  /** The versions that the stamps on the links, and those in the backlog, have covered. */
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

  /** Records a new link. Returns the stamp that stands for all earlier ones, if the backlog has dropped some. */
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
