// Messages and requests between workers, which the nodes relay.
//
// Invariants: `send` and `request` reach each peer in the order of the calls, and after the effects of this worker's
// earlier bulk operations. For that the sender waits until every node has queued its notifications, and the receiver
// until it has read them from every link.

import { messageOf, type Report, StarlingError } from "../errors.js";
import type { Cluster } from "../link/cluster.js";
import { rethrow } from "../link/link.js";
import { Relay } from "../link/relay.js";
import { clearTimeout, setTimeout } from "../timers.js";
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
  readonly ownId: string;
  readonly #cluster: Cluster;
  readonly #report: Report;
  readonly #handlers = new Map<string, { handler: Handler; ordered: boolean }>();
  readonly #pending = new Map<number, Pending>();
  readonly #relay: Relay;
  #lastRequest = 0;
  #needsBarrier = false;
  #outbox = Promise.resolve();
  #inbox = Promise.resolve();

  constructor(id: string, cluster: Cluster, report: Report) {
    this.ownId = id;
    this.#relay = new Relay(id, cluster, (sender, packet) => this.#handle(sender, packet));
    this.#cluster = cluster;
    this.#report = report;
  }

  get count(): number {
    return this.#relay.peers.length;
  }

  get ids(): string[] {
    return this.#relay.peers;
  }

  has(worker: string): boolean {
    return this.#relay.peers.includes(worker);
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
    if (this.count > 0) this.#enqueue(this.#relay.peers, encodeValue({ type, body }));
  }

  /** Collects the results of all peers. A peer that leaves, or that only silent nodes reach, is not waited for. */
  request(type: string, body: unknown, timeout: number): Promise<{ results: unknown[]; error?: StarlingError }> {
    const request = ++this.#lastRequest;
    if (this.count > 0) this.#enqueue(this.#relay.peers, encodeValue({ type, body, request }));
    const waiting = new Set(this.#relay.peers.filter((worker) => this.#relay.reaches(worker)));
    if (waiting.size === 0) return Promise.resolve({ results: [] });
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
    this.#relay.send(worker, encodeValue({ type, body }));
  }

  /** Resolves when the messages of earlier calls are on their links. */
  flushed(): Promise<void> {
    return this.#outbox;
  }

  /** Updates the routes, and returns the peers that are new. */
  refresh(): string[] {
    const before = this.#relay.peers;
    this.#relay.refresh();
    for (const pending of this.#pending.values()) {
      for (const worker of pending.waiting) if (!this.#relay.reaches(worker)) collect(pending, worker, []);
    }
    return this.#relay.peers.filter((worker) => !before.includes(worker));
  }

  receive(sender: string, bytes: Buffer): void {
    const packet = this.#decode(sender, () => new Reader(bytes).packet());
    if (packet) this.#relay.receive(sender, packet);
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
      const { handler, ordered } = this.#handlers.get(message.type) ?? {};
      const run = () => handler?.(message.body as never, this.#responder(sender, message.request));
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
        this.#relay.reply(worker, encodeValue({ type: "response", request, body }));
      } catch (error) {
        this.#relay.reply(worker, encodeValue({ type: "response", request, error: messageOf(error) }));
      }
    };
  }

  #enqueue(workers: string[], message: Packet): void {
    const barrier = this.#needsBarrier ? this.#cluster.sync() : undefined;
    this.#needsBarrier = false;
    const relay = async () => {
      await barrier;
      for (const worker of workers) {
        if (barrier) this.#relay.send(worker, encodeValue({ type: "barrier" }));
        this.#relay.send(worker, message);
      }
    };
    this.#outbox = this.#outbox.then(relay).catch(rethrow);
  }
}

function collect(pending: Pending, worker: string, results: unknown[]): void {
  if (!pending.waiting.delete(worker)) return;
  for (const result of results) pending.results.push(result);
  if (pending.waiting.size === 0) pending.finish();
}
