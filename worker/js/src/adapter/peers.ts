// Messages and requests between workers, which the nodes relay.
//
// Invariants: `send` and `request` reach each peer in the order of the calls, and after the effects of this worker's
// earlier bulk operations. For that the sender waits until every node has queued its notifications, and the receiver
// until it has read them from every link.

import { messageOf, type Report, StarlingError } from "../errors.js";
import type { Cluster } from "../link/cluster.js";
import { rethrow } from "../link/link.js";
import { Relay } from "../link/relay.js";
import { Routes } from "../link/routes.js";
import { onTick } from "../link/ticks.js";
import { clearTimeout, setTimeout } from "../timers.js";
import { frames, milliseconds } from "../wire/outbound.js";
import { argumentsOf, encodeValue, type Packet } from "../wire/packet.js";
import { Reader } from "../wire/reader.js";
import { Omissions } from "./omissions.js";

/** `results` is empty if the worker has nothing to contribute, as for a namespace that it never created. */
export type Respond = (results: unknown[]) => void;
type Handler = (body: never, respond: Respond | undefined) => void;

interface Message {
  type: string;
  body?: unknown;
  request?: number;
  error?: string;
}

interface Outcome {
  results: unknown[];
  error?: StarlingError;
}

interface Pending {
  waiting: Set<string>;
  /** The absent workers that are no longer waited for. */
  omitted: string[];
  results: unknown[];
  /**
   * The request's timeout timer. It is restarted while a worker that has yet to reply is silent but not considered
   * gone. Undefined if the application has set the timeout explicitly, because that timeout is never extended.
   */
  readonly postponed: NodeJS.Timeout | undefined;
  finish(error?: string): void;
}

export class Peers {
  readonly ownId: string;
  readonly #cluster: Cluster;
  readonly #report: Report;
  readonly #handlers = new Map<string, { handler: Handler; ordered: boolean }>();
  readonly #pending = new Map<number, Pending>();
  readonly #relay: Relay;
  readonly #routes: Routes;
  readonly #omissions: Omissions;
  #absent = new Set<string>();
  #expired = new Set<string>();
  /** Present while any peer is absent. */
  #stopTicks: (() => void) | undefined;
  #lastRequest = 0;
  #needsBarrier = false;
  #outbox = Promise.resolve();
  #inbox = Promise.resolve();

  constructor(id: string, cluster: Cluster, report: Report) {
    this.ownId = id;
    this.#relay = new Relay((sender, packet) => this.#handle(sender, packet));
    this.#cluster = cluster;
    this.#report = report;
    this.#routes = new Routes(id, cluster);
    this.#omissions = new Omissions(cluster, report);
    this.onImmediate("leaving", (worker: string) => cluster.absences.departed(worker));
  }

  get count(): number {
    return this.#routes.peers.length;
  }

  get ids(): string[] {
    return this.#routes.peers;
  }

  has(worker: string): boolean {
    return this.#routes.peers.includes(worker);
  }

  /** Handles the messages of `send` and `request`. */
  on<Body>(type: string, handler: (body: Body, respond: Respond | undefined) => void): void {
    this.#handlers.set(type, { handler, ordered: true });
  }

  /**
   * Registers a handler for the messages of one type that other workers send with `Peers.leave` or `Peers.sendTo`. The
   * handler runs as soon as such a message is read, before the next frame from the same node is handled.
   */
  onImmediate<Body>(type: string, handler: (body: Body) => void): void {
    this.#handlers.set(type, { handler, ordered: false });
  }

  /** Makes the next `send` or `request` wait for everything that the nodes have been sent so far. */
  requireBarrier(): void {
    this.#needsBarrier = true;
  }

  send(type: string, body: unknown): void {
    const receivers = this.#receivers();
    if (receivers.length > 0) this.#enqueue(receivers, encodeValue({ type, body }));
  }

  /**
   * Sends a request to all other workers, and collects their results. It stops waiting for a worker that leaves the
   * cluster. For a silent worker it waits until that worker's clients have timed out, even beyond `timeout`, because an
   * application written without an adapter does not expect the call to fail. With `isExplicit`, the application has
   * chosen `timeout`, which then always applies.
   */
  request(type: string, body: unknown, timeout: number, isExplicit = false): Promise<Outcome> {
    const [request, receivers] = [++this.#lastRequest, this.#receivers()];
    if (receivers.length === 0) return Promise.resolve({ results: [] });
    this.#enqueue(receivers, encodeValue({ type, body, request }));
    return new Promise((resolve) => {
      const finish = (error?: string) => {
        const { results, omitted } = pending;
        clearTimeout(timer);
        this.#pending.delete(request);
        resolve(error ? { results, error: new StarlingError("request_failed", error) } : { results });
        if (!error && omitted.length > 0) this.#omissions.note(type, `worker ${omitted.join(", ")}`);
      };
      const timer = setTimeout(() => {
        const late = [...pending.waiting].join(", ");
        if (late) finish(`timeout reached: no response to ${type} from worker ${late}`);
      }, milliseconds(timeout));
      const postponed = isExplicit ? undefined : timer;
      const pending: Pending = { waiting: new Set(receivers), omitted: [], results: [], postponed, finish };
      this.#pending.set(request, pending);
      this.#release(pending);
    });
  }

  /** Keeps the peers from waiting for this worker once its links have ended. */
  leave(): void {
    // The message goes through every node, so that it survives the loss of one.
    if (this.count > 0) this.#cluster.sendToAll(frames.relay("", encodeValue({ type: "leaving", body: this.ownId })));
  }

  sendTo(worker: string, type: string, body: unknown): void {
    this.#routes.send(worker, encodeValue({ type, body }));
  }

  /** Resolves when the messages of earlier calls are on their links. */
  flushed(): Promise<void> {
    return this.#outbox;
  }

  /** Updates the routes, and returns the peers that are new. */
  refresh(): string[] {
    const before = this.#routes.peers;
    this.#findAbsent();
    this.#routes.refresh(this.#absent);
    this.#relay.retain(this.ids);
    for (const pending of this.#pending.values()) this.#release(pending);
    return this.#routes.peers.filter((worker) => !before.includes(worker));
  }

  receive(sender: string, bytes: Buffer): void {
    const packet = this.#decode(sender, () => new Reader(bytes).packet());
    if (packet) this.#relay.receive(sender, packet);
  }

  #receivers(): string[] {
    return [...new Set([...this.ids, ...this.#absent])];
  }

  /** Makes a pending request stop waiting for workers that are gone. Restarts its timeout if one is only silent. */
  #release(pending: Pending): void {
    for (const worker of pending.waiting) {
      if (this.#absent.has(worker)) {
        pending.postponed?.refresh();
      } else if (!this.#routes.reaches(worker)) {
        if (this.#expired.has(worker)) pending.omitted.push(worker);
        collect(pending, worker, []);
      }
    }
  }

  #findAbsent(): void {
    ({ absent: this.#absent, expired: this.#expired } = this.#cluster.absences.workers);
    this.#absent.delete(this.ownId);
    if (this.#absent.size > 0) {
      this.#stopTicks ??= onTick(() => this.refresh());
    } else {
      this.#stopTicks?.();
      this.#stopTicks = undefined;
    }
  }

  #handle(sender: string, packet: Packet): void {
    const message = this.#decode(sender, () => {
      const [decoded] = argumentsOf(packet) as [Message];
      if (typeof decoded.type !== "string") throw new TypeError("it has no type");
      return decoded;
    });
    if (!message) return;
    if (message.type === "barrier") {
      this.#inbox = this.#inbox.then(() => this.#cluster.sync());
    } else if (message.type === "response") {
      const pending = this.#pending.get(message.request!);
      if (message.error) pending?.finish(`worker ${sender} could not respond: ${message.error}`);
      else if (pending) collect(pending, sender, message.body as unknown[]);
    } else {
      const { handler = ignore, ordered } = this.#handlers.get(message.type) ?? {};
      const run = () => handler(message.body as never, this.#responder(sender, message.request));
      if (ordered) this.#inbox = this.#inbox.then(run).catch(rethrow);
      else run();
    }
  }

  #decode<T>(sender: string, decode: () => T): T | undefined {
    try {
      return decode();
    } catch (cause) {
      const message = `a message of worker ${sender} was ignored: all workers of a cluster must use the same package`;
      this.#report(new StarlingError("protocol_error", message, { cause }));
      return undefined;
    }
  }

  #responder(worker: string, request: number | undefined): Respond | undefined {
    if (request === undefined) return undefined;
    return (body) => {
      try {
        this.#routes.reply(worker, encodeValue({ type: "response", request, body }));
      } catch (error) {
        this.#routes.reply(worker, encodeValue({ type: "response", request, error: messageOf(error) }));
      }
    };
  }

  #enqueue(workers: string[], message: Packet): void {
    const barrier = this.#needsBarrier ? this.#cluster.sync() : undefined;
    this.#needsBarrier = false;
    const relay = async () => {
      await barrier;
      for (const worker of workers) {
        if (barrier) this.#routes.send(worker, encodeValue({ type: "barrier" }));
        this.#routes.send(worker, message);
      }
    };
    this.#outbox = this.#outbox.then(relay).catch(rethrow);
  }
}

/** Replies to a message of an unknown type with no results, so that a worker of another version does not wait. */
function ignore(_body: never, respond: Respond | undefined): void {
  respond?.([]);
}

function collect(pending: Pending, worker: string, results: unknown[]): void {
  if (!pending.waiting.delete(worker)) return;
  for (const result of results) pending.results.push(result);
  if (pending.waiting.size === 0) pending.finish();
}
