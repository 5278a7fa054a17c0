// The links that have ended while their nodes may be running. A new link usually follows within a second.

import type { Member } from "../wire/inbound.js";
import type { Link } from "./link.js";
import { tickCount } from "./ticks.js";

/**
 * For how long after a node's last sign of life (10 s) the worker keeps dialling it although the cluster no longer
 * lists it. This applies only if the lost link was tunnelled through this instance's node, or was being replaced by
 * such a tunnel: a direct TCP connection may still work.
 */
const DIALLED_TICKS = 40;

type Node = Member["node"];

export class Interruptions {
  readonly #byNode = new Map<Node, { link: Link; replace: (next: Link) => void }>();

  get links(): Link[] {
    return [...this.#byNode.values()].map(({ link }) => link);
  }

  /**
   * Whether the worker should keep dialling a node whose link has just ended. That is so if the link was tunnelled
   * through this instance's node, or was being replaced by such a tunnel, because the node may still respond over TCP.
   */
  isRecent(node: Node): boolean {
    const link = this.#byNode.get(node)?.link;
    return link !== undefined && (link.isCarried || link.wasReplaced) && tickCount() - link.lastSign < DIALLED_TICKS;
  }

  unlinked(node: Node, link: Link): void {
    if (!link.mayBeRunning) return;
    link.successor = new Promise((replace) => this.#byNode.set(node, { link, replace }));
  }

  linked(node: Node, link: Link): void {
    this.#byNode.get(node)?.replace(link);
    this.#byNode.delete(node);
  }

  tick(patience: number): void {
    for (const [node, { link }] of this.#byNode) {
      if (tickCount() - link.lastSign >= patience) this.#byNode.delete(node);
    }
  }
}
