// Ends a worker: its clients leave, its handlers finish, their output reaches the nodes, and then the links end.
//
// Invariant: until then the worker links to every node that starts, whose clients would otherwise miss its broadcasts.

import type { Engine } from "./engine/engine.js";
import { AFTER_END, HANDLER_MS } from "./engine/work.js";
import { type Report, StarlingError } from "./errors.js";
import type { Cluster } from "./link/cluster.js";
import { mayBeCrashing } from "./link/exceptions.js";
import type { Link } from "./link/link.js";
import type { Statuses } from "./presence/statuses.js";
import type { Keys } from "./session/keys.js";
import { DISCONNECT_HANDLERS_MS, type Releaser } from "./session/release.js";
import { nextTurn, performance, sleep } from "./timers.js";
import { atMost, until } from "./wait.js";
import { frames, milliseconds } from "./wire/outbound.js";

/** How long each step of closing waits for the nodes beyond the window. */
export const CLOSE_GRACE_MS = 5000;
/** How long handlers delay an `io.close()` that closes all clients at once. On a stock server they do not. */
const ABRUPT_HANDLERS_MS = 2000;
const PAGES_POLL_MS = 25;
/** How long `settle` waits for a moment without handlers, while clients keep sending events. */
const QUIET_MS = 500;

export interface ClosingParts {
  cluster: Cluster;
  engine: Engine;
  keys: Keys;
  statuses: Statuses;
  releaser: Releaser | undefined;
  report: Report;
  /** Resolves when the worker's operations so far have taken effect on all nodes. */
  flush(): Promise<void>;
  /** Stops the worker's timers. */
  stop(): void;
}

export class Closer {
  readonly #parts: ClosingParts;
  /** When the window of STOP ends. */
  #end: number | undefined;
  #draining: Promise<void> | undefined;
  #unlinking: Promise<void> | undefined;
  #isUnlinking = false;
  #hasSettled = false;

  constructor(parts: ClosingParts) {
    this.#parts = parts;
  }

  get isClosing(): boolean {
    return this.#end !== undefined;
  }

  /** Whether the worker closes, or its process is about to stop for a signal or an exception. */
  get isEnding(): boolean {
    return this.isClosing || this.#hasSettled || mayBeCrashing();
  }

  /** Whether the worker has given up all its connections. */
  get isUnlinking(): boolean {
    return this.#isUnlinking;
  }

  /** Waits for the events that the nodes have received and for their handlers, and keeps the connections. */
  async settle(): Promise<void> {
    const { cluster, engine } = this.#parts;
    this.#hasSettled = true;
    const running = () => cluster.links.flatMap((link) => engine.of(link).map(({ work }) => work));
    await this.#parts.flush();
    await nextTurn();
    const [begun, ages] = [performance.now(), { ...AFTER_END, delivery: HANDLER_MS }];
    await until(() => !running().some((work) => work.has(ages, begun)), HANDLER_MS);
    await until(() => !engine.hasWork && !running().some((work) => work.has(ages)), QUIET_MS);
    await this.#parts.flush();
  }

  /** Moves or closes the connections over `window` ms, and waits for their handlers. The links stay open. */
  drain(window: number): Promise<void> {
    return (this.#draining ??= this.#unlinking ?? this.#drain(window));
  }

  async close(window: number): Promise<void> {
    await Promise.all([this.drain(window), atMost(HANDLER_MS, this.#awaitPages())]);
    await this.unlink();
  }

  /** Ends the links of a worker that has no connections left. */
  unlink(): Promise<void> {
    this.#isUnlinking = true;
    return (this.#unlinking ??= this.#unlink());
  }

  /** Waits for the handlers of the connections that have just been closed, and for their output. The links stay open. */
  async finishHandlers(): Promise<void> {
    await this.#awaitHandlers();
    await this.#parts.cluster.relinked();
    await this.#parts.flush();
  }

  /** Notifies the nodes synchronously that the process exits on purpose. */
  leave(): void {
    this.#stop(0);
    this.#parts.cluster.endLinks();
  }

  /** Keeps a node from assigning clients on a link that was opened while the worker closes. */
  linked(link: Link): void {
    if (this.#end !== undefined) link.send(frames.stop(milliseconds(this.#end - performance.now())));
  }

  #stop(window: number): number {
    const { cluster, engine } = this.#parts;
    this.#end = performance.now() + window;
    engine.stopping = true;
    cluster.silence();
    for (const link of cluster.links) this.linked(link);
    return this.#end;
  }

  async #drain(window: number): Promise<void> {
    const { cluster, engine, releaser, statuses } = this.#parts;
    const end = this.#stop(window);
    // After the sync no handshake for this worker is still on its way.
    await atMost(window + CLOSE_GRACE_MS, cluster.sync());
    // A silent node has until the end of the window to return.
    const isGivenUp = (link: Link) => !link.responsive && performance.now() > end;
    const hasAny = (has: (link: Link) => boolean | undefined) =>
      !this.#isUnlinking && cluster.links.some((link) => has(link) && !isGivenUp(link));
    await until(() => !hasAny((link) => engine.has(link)), end + CLOSE_GRACE_MS - performance.now());
    const isMoving = (link: Link) => releaser?.departures.awaits(link);
    await until(() => !hasAny(isMoving), DISCONNECT_HANDLERS_MS + CLOSE_GRACE_MS);
    this.#reportRemaining();
    for (const link of cluster.links) {
      // The clients of a silent node may reconnect elsewhere, and then need their sessions.
      if (!link.responsive) engine.removeAll(link, "transport close");
      for (const connection of engine.of(link)) releaser?.abandon(connection);
    }
    engine.closeAll();
    await until(() => !engine.hasWork && !statuses.hasWork, HANDLER_MS);
    await this.#parts.flush();
  }

  #reportRemaining(): void {
    const { cluster, engine, report } = this.#parts;
    const { length } = cluster.links.flatMap((link) => (link.responsive ? engine.of(link) : []));
    if (length === 0 || this.#isUnlinking) return;
    const message = `${length} clients had not left when the closing window ended, so their last events may be lost`;
    report(new StarlingError("close_incomplete", message));
  }

  /** HTTP handlers may emit, and closing the HTTP server would reset the requests that it has not read yet. */
  async #awaitPages(): Promise<void> {
    const { cluster } = this.#parts;
    while (!this.#isUnlinking && (await Promise.all(cluster.links.map((link) => link.hasPages()))).includes(true))
      await sleep(PAGES_POLL_MS);
  }

  async #awaitHandlers(): Promise<void> {
    const { engine, keys, statuses } = this.#parts;
    await nextTurn();
    await until(() => !engine.hasWork && !statuses.hasWork, keys.holdsAny ? HANDLER_MS : ABRUPT_HANDLERS_MS);
  }

  async #unlink(): Promise<void> {
    const { cluster, statuses } = this.#parts;
    if (!this.isClosing) this.#stop(0);
    if (!cluster.isLinked && cluster.behind.length === 0) cluster.stopDialling();
    await this.#awaitHandlers();
    statuses.stop();
    await cluster.relinked();
    cluster.stopDialling();
    await this.#parts.flush();
    this.#parts.stop();
    await cluster.close();
  }
}
