// The carried or replaced links that have ended while their nodes may be running. A new link usually follows within a
// second.

import type { Member } from "../wire/inbound.js";
import { ABSENT_TICKS_MAX } from "./absences.js";
import type { Link } from "./link.js";
import { tickCount } from "./ticks.js";

type Node = Member["node"];

export class Interruptions {
  readonly #byNode = new Map<Node, { link: Link; replace: (next: Link) => void }>();

  get links(): Link[] {
    return [...this.#byNode.values()].map(({ link }) => link);
  }

  has(node: Node): boolean {
    return this.#byNode.has(node);
  }

  unlinked(node: Node, link: Link): void {
    if (!(link.isCarried || link.wasReplaced) || !link.mayBeRunning) return;
    link.successor = new Promise((replace) => this.#byNode.set(node, { link, replace }));
  }

  linked(node: Node, link: Link): void {
    this.#byNode.get(node)?.replace(link);
    this.#byNode.delete(node);
  }

  tick(): void {
    for (const [node, { link }] of this.#byNode) {
      if (tickCount() - link.lastSign >= ABSENT_TICKS_MAX) this.#byNode.delete(node);
    }
  }
}
