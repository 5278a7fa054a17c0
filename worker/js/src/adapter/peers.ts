// Messages and requests between workers, which the nodes relay.
//
// Invariants: `send` and `request` reach each peer in the order of the calls, and after the effects of this worker's
// earlier bulk operations. For that the sender waits until every node has queued its notifications, and the receiver
// until it has read them from every link.

import { messageOf, type Report, StarlingError } from "../errors.js";
import type { Cluster } from "../link/cluster.js";
import { type Link, rethrow } from "../link/link.js";
import { frames, milliseconds } from "../wire/outbound.js";
import { argumentsOf, encodeValue, type Packet } from "../wire/packet.js";
import { Reader } from "../wire/reader.js";

/** `results` is empty if the worker has nothing to contribute, as for a namespace that it never created. */
export type Respond = (results: unknown[]) => void;
type Handler = (body: never, respond: Respond | undefined) => void;

interface Message {
  type: string;
  body?: unknown;
  request?: number;
  error?: string;
}

interface Pending {
  waiting: Set<string>;
  results: unknown[];
  finish(error?: string): void;
}

export class Peers {
  readonly #id: string;
  readonly #cluster: Cluster;
  readonly #report: Report;
  readonly #handlers = new Map<string, { handler: Handler; ordered: boolean }>();
  readonly #pending = new Map<number, Pending>();
  /** Each peer with the link that carries its messages. It changes only if that link stops reaching the peer. */
  readonly #routes = new Map<string, Link>();
  #lastRequest = 0;
  #needsBarrier = false;
  #outbox = Promise.resolve();
  #inbox = Promise.resolve();

  constructor(id: string, cluster: Cluster, report: Report) {
    this.#id = id;
    this.#cluster = cluster;
    this.#report = report;
  }

  get count(): number {
    return this.#routes.size;
  }

  has(worker: string): boolean {
    return this.#routes.has(worker);
  }

  /** Handles the messages of `send` and `request`. */
  on<Body>(type: string, handler: (body: Body, respond: Respond | undefined) => void): void {
    this.#handlers.set(type, { handler, ordered: true });
  }

  /** Handles the messages of `flood` and `sendTo`, before the link's next frame. */
  onImmediate<Body>(type: string, handler: (body: Body) => void): void {
    this.#handlers.set(type, { handler, ordered: false });
  }

  /** Makes the next `send` or `request` wait for everything that the nodes have been sent so far. */
  requireBarrier(): void {
    this.#needsBarrier = true;
  }

  send(type: string, body: unknown): void {
    if (this.count > 0) this.#enqueue([...this.#routes.keys()], encodeValue({ type, body }));
  }

  /** Collects the results of all peers. A peer that leaves is not waited for. */
  request(type: string, body: unknown, timeout: number): Promise<{ results: unknown[]; error?: StarlingError }> {
    if (this.count === 0) return Promise.resolve({ results: [] });
    const request = ++this.#lastRequest;
    const waiting = new Set(this.#routes.keys());
    this.#enqueue([...waiting], encodeValue({ type, body, request }));
    return new Promise((resolve) => {
      const results: unknown[] = [];
      const finish = (error?: string) => {
        clearTimeout(timer);
        this.#pending.delete(request);
        resolve(error ? { results, error: new StarlingError("request_failed", error) } : { results });
      };
      const late = () => finish(`timeout reached: no response to ${type} from worker ${[...waiting].join(", ")}`);
      const timer = setTimeout(late, milliseconds(timeout));
      this.#pending.set(request, { waiting, results, finish });
    });
  }

  /** Sends through every node, so the message survives the loss of one. Receivers must ignore duplicates. */
  flood(type: string, body: unknown): void {
    if (this.count > 0) this.#cluster.sendToAll(frames.relay("", encodeValue({ type, body })));
  }

  sendTo(worker: string, type: string, body: unknown): void {
    this.#relay(worker, encodeValue({ type, body }));
  }

  /** Resolves when the messages of earlier calls are on their links. */
  flushed(): Promise<void> {
    return this.#outbox;
  }

  /** Updates the routes, and returns the peers that are new. */
  refresh(): string[] {
    const workers = this.#cluster.workers;
    workers.delete(this.#id);
    const added = [...workers].filter((worker) => !this.#routes.has(worker));
    for (const worker of workers) {
      const route = this.#routes.get(worker);
      if (route && this.#cluster.reaches(route, worker)) continue;
      this.#routes.set(
        worker,
        this.#cluster.links.find((link) => this.#cluster.reaches(link, worker))!,
      );
    }
    for (const worker of this.#routes.keys()) {
      if (workers.has(worker)) continue;
      this.#routes.delete(worker);
      for (const pending of this.#pending.values()) collect(pending, worker, []);
    }
    return added;
  }

  receive(sender: string, bytes: Buffer): void {
    const message = this.#decode(sender, bytes);
    if (!message) return;
    if (message.type === "barrier") {
      this.#inbox = this.#inbox.then(() => this.#cluster.sync());
    } else if (message.type === "response") {
      const pending = this.#pending.get(message.request!);
      if (message.error) pending?.finish(`worker ${sender} could not respond: ${message.error}`);
      else if (pending) collect(pending, sender, message.body as unknown[]);
    } else {
      const { handler, ordered } = this.#handlers.get(message.type) ?? {};
      const run = () => handler?.(message.body as never, this.#responder(sender, message.request));
      if (ordered) this.#inbox = this.#inbox.then(run).catch(rethrow);
      else run();
    }
  }

  #decode(sender: string, bytes: Buffer): Message | undefined {
    try {
      const [message] = argumentsOf(new Reader(bytes).packet()) as [Message];
      if (typeof message.type !== "string") throw new TypeError("it has no type");
      return message;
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
        this.#relay(worker, encodeValue({ type: "response", request, body }));
      } catch (error) {
        this.#relay(worker, encodeValue({ type: "response", request, error: messageOf(error) }));
      }
    };
  }

  #enqueue(workers: string[], message: Packet): void {
    const barrier = this.#needsBarrier ? this.#cluster.sync() : undefined;
    this.#needsBarrier = false;
    const relay = async () => {
      await barrier;
      for (const worker of workers) {
        if (barrier) this.#relay(worker, encodeValue({ type: "barrier" }));
        this.#relay(worker, message);
      }
    };
    this.#outbox = this.#outbox.then(relay).catch(rethrow);
  }

  #relay(worker: string, message: Packet): void {
    this.#routes.get(worker)?.send(frames.relay(worker, message));
  }
}

function collect(pending: Pending, worker: string, results: unknown[]): void {
  if (!pending.waiting.delete(worker)) return;
  for (const result of results) pending.results.push(result);
  if (pending.waiting.size === 0) pending.finish();
}
