// Replaces a link that has fallen back to TCP with a "carried" link again: one that is tunnelled through this
// instance's own node. Only carried links keep causal order.
//
// Invariant: the TCP link ends only when the carried link is open and nothing can be lost: the TCP link has never had a
// client, no request on it awaits a response, and the backlog has every operation that its node has not confirmed.

import type { Member } from "../wire/inbound.js";
import type { Backlog } from "./backlog.js";
import type { Connector } from "./connector.js";
import type { Link } from "./link.js";
import { tickCount } from "./ticks.js";

/**
 * The delay before the first attempt to replace a TCP link with a tunnel through this instance's node: 1 s. It doubles,
 * up to about 4 min, each time such a tunnel soon falls back to TCP again.
 */
const WAIT_TICKS = { first: 4, max: 1024 };
/**
 * If a tunnelled link has not fallen back to TCP for this long (1 min), the backoff for replacing that node's TCP link
 * with a tunnel starts from the beginning again.
 */
const STABLE_TICKS = 240;
/** The backoff for opening a tunnel to a node: each failed dial adds a second, up to 10 s. */
const RETRY_TICKS = { step: 4, max: 40 };

type Node = Member["node"];

interface Attempt {
  /** The timer tick at which to try again to open a tunnel that replaces the TCP link. */
  due: number;
  failures: number;
  readonly wait: number;
}

export class Returns {
  readonly #connector: Connector;
  readonly #backlog: Backlog;
  readonly #attempts = new WeakMap<Link, Attempt>();
  /** For each node, when a tunnelled link last replaced its TCP link, and the delay before that attempt. */
  readonly #recent = new Map<Node, { tick: number; wait: number }>();

  constructor(connector: Connector, backlog: Backlog) {
    this.#connector = connector;
    this.#backlog = backlog;
  }

  /**
   * Tries to replace a TCP link with a tunnel through this instance's node, if an attempt is due. Called once per tick
   * for each TCP link except the one to this instance's node.
   */
  tick(link: Link, node: Node): void {
    const attempt = this.#attempts.get(link) ?? this.#begin(link, node);
    if (tickCount() >= attempt.due && this.#isReplaceable(link, node)) void this.#dial(link, node, attempt);
  }

  #begin(link: Link, node: Node): Attempt {
    for (const [other, { tick }] of this.#recent) if (tickCount() - tick >= STABLE_TICKS) this.#recent.delete(other);
    const wait = Math.min(2 * (this.#recent.get(node)?.wait ?? 0), WAIT_TICKS.max) || WAIT_TICKS.first;
    const attempt = { due: tickCount() + wait, failures: 0, wait };
    this.#attempts.set(link, attempt);
    return attempt;
  }

  async #dial(link: Link, node: Node, attempt: Attempt): Promise<void> {
    attempt.due = Infinity;
    const transport = await this.#connector.dialCarried(node);
    if (transport && this.#isReplaceable(link, node)) {
      this.#recent.set(node, { tick: tickCount(), wait: attempt.wait });
      return this.#connector.replace(link, { transport, reached: node });
    }
    transport?.destroy();
    attempt.failures = transport ? 1 : attempt.failures + 1;
    attempt.due = tickCount() + Math.min(attempt.failures * RETRY_TICKS.step, RETRY_TICKS.max);
  }

  #isReplaceable(link: Link, node: Node): boolean {
    return link.isUnused && link.responsive && !link.draining && this.#backlog.canResend(node);
  }
}
