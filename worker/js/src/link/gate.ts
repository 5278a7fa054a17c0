// Holds back the nodes' frames while the application awaits a join or a leave.
//
// On a stock server that `await` waits for no I/O, so the handler goes on before any other packet is handled. Here it
// waits for a node. Applications rely on the stock order: they add listeners after the `await`, or count a room's members.
//
// Invariant: the socket's own connection is held until the wait ends. All others are held too, within a budget of time.

import { clearTimeout, performance, setImmediate, setTimeout } from "../timers.js";
import type { NodeFrame } from "../wire/inbound.js";

/** Other connections are held for at most `once` ms at a time. After a `burst` they are held for a `share` of the time. */
const BUDGET = { once: 250, burst: 1000, share: 0.1 };

/** The part of a link that the gate needs. */
export interface Gated {
  /** Goes on with the frames that were held. */
  proceed(): void;
  whenSilent(listener: () => void): () => void;
}

export class Gate {
  /** For each link, the number of waits of each connection. The link whose wait began last comes last. */
  readonly #links = new Map<Gated, Map<number, number>>();
  readonly #waits = new Map<number, { link: Gated; finish: () => void }>();
  #unfinished = 0;
  /** The connection whose handler is just resuming from an awaited join or leave. */
  #continued: { link: Gated; conn: number } | undefined;
  #budget = BUDGET.burst;
  #budgetAt = 0;
  /** Present while all connections are held. */
  #timer: NodeJS.Timeout | undefined;

  add(link: Gated): void {
    this.#links.set(link, new Map());
  }

  /** Ends the waits for a link that can bring no more replies. */
  abandon(link: Gated): void {
    for (const wait of this.#waits.values()) if (wait.link === link) wait.finish();
  }

  remove(link: Gated): void {
    this.#links.delete(link);
  }

  holds(link: Gated, frame: NodeFrame): boolean {
    if (this.#unfinished === 0) return false;
    return this.#timer !== undefined || ("conn" in frame && Boolean(this.#links.get(link)?.has(frame.conn)));
  }

  /** Resolves at the reply to a request, or when the node is silent or gone. */
  wait(link: Gated, conn: number, request: number): Promise<void> {
    const counts = this.#links.get(link)!;
    counts.set(conn, (counts.get(conn) ?? 0) + 1);
    this.#links.delete(link);
    this.#links.set(link, counts);
    if (this.#unfinished++ === 0) this.#holdAll();
    return new Promise((resolve) => {
      const finish = () => {
        cancel();
        this.#waits.delete(request);
        this.#continued = { link, conn };
        resolve();
        // By then the handler has gone on, possibly to its next join.
        setImmediate(() => this.#release(link, counts, conn));
      };
      const cancel = link.whenSilent(finish);
      this.#waits.set(request, { link, finish });
    });
  }

  /** Takes a reply ahead of the frames that are held. Returns false if it belongs to no wait. */
  takeReply(request: number): boolean {
    const wait = this.#waits.get(request);
    wait?.finish();
    return wait !== undefined;
  }

  /**
   * Whether this connection's handler is just resuming from an awaited join or leave. Only the first call returns true.
   */
  takeContinued(link: Gated, conn: number): boolean {
    const isContinued = this.#continued?.link === link && this.#continued.conn === conn;
    this.#continued = undefined;
    return isContinued;
  }

  #release(link: Gated, counts: Map<number, number>, conn: number): void {
    this.#continued = undefined;
    const left = counts.get(conn)! - 1;
    if (left > 0) counts.set(conn, left);
    else counts.delete(conn);
    if (--this.#unfinished === 0 && this.#timer) this.#releaseAll();
    else if (left === 0) link.proceed();
  }

  #holdAll(): void {
    this.#account(BUDGET.share);
    if (this.#budget > 0) this.#timer = setTimeout(() => this.#releaseAll(), BUDGET.once);
  }

  #releaseAll(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#account(BUDGET.share - 1);
    for (const link of this.#links.keys()) link.proceed();
  }

  /** Adds the time since the last call to the budget, at this rate. */
  #account(rate: number): void {
    const now = performance.now();
    this.#budget = Math.min(BUDGET.burst, this.#budget + Math.max(-BUDGET.once, rate * (now - this.#budgetAt)));
    this.#budgetAt = now;
  }
}
