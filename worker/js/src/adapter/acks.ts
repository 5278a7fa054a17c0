// Collects, for one broadcast with acks, each node's number of recipients and the clients' acks.
//
// If a node is gone, or stays silent until its clients have timed out, its acks never arrive. The missing acks of this
// worker's own clients then cause a timeout. Those of other workers' clients are left out of the result.

import { messageOf, type Report, StarlingError } from "../errors.js";
import { type Link, nextRequest } from "../link/link.js";
import { TICK_MS, tickCount } from "../link/ticks.js";
import type { Codec } from "../parser.js";
import { clearTimeout, setTimeout } from "../timers.js";
import type { ResponseFrame } from "../wire/inbound.js";
import { milliseconds } from "../wire/outbound.js";
import type { Packet } from "../wire/packet.js";
import type { Omissions } from "./omissions.js";

export interface AckListener {
  /** Called once, when all nodes have counted their recipients. */
  counted(recipients: number): void;
  ack(...args: unknown[]): void;
  /** The recipients that are known to be on a node that does not count them. */
  recipientsAt(link: Link): number;
  /** Whether the broadcast addresses only sockets of this worker, by their ids. */
  isForOwnSockets(): boolean;
}

interface Services {
  codec: Codec;
  omissions: Omissions;
  report: Report;
}

export class Acks {
  readonly request = nextRequest();
  readonly #services: Services;
  readonly #listener: AckListener;
  readonly #timer: NodeJS.Timeout;
  readonly #links: Link[] = [];
  /** The links without a count, each with the function that cancels the wait for its silence. */
  readonly #uncounted = new Map<Link, () => void>();
  #recipients = 0;
  #acks = 0;
  #isComplete = true;

  constructor(services: Services, listener: AckListener, timeout: number) {
    this.#services = services;
    this.#listener = listener;
    this.#timer = setTimeout(() => this.#finish(), milliseconds(timeout)).unref();
  }

  /** Waits for the responses of a link's node. A link that has ended stands for its successor. */
  expect(link: Link): void {
    this.#links.push(link);
    this.#watch(link);
    link.expect(this.request, (response) =>
      response instanceof StarlingError ? this.#linkEnded(link) : this.#receive(link, response),
    );
  }

  #watch(link: Link): void {
    const cancel = link.whenSilent(() => this.#awaitSign(link));
    this.#uncounted.set(link, cancel);
  }

  #awaitSign(link: Link): void {
    if (this.#listener.isForOwnSockets() && this.#listener.recipientsAt(link) === 0) return this.#giveUp(link);
    const left = (link.lastSign + this.#services.omissions.patience - tickCount()) * TICK_MS;
    if (left <= 0) return this.#omit(link);
    const timer = setTimeout(() => (link.isOpen ? this.#watch(link) : this.#awaitSign(link)), left).unref();
    this.#uncounted.get(link)?.();
    this.#uncounted.set(link, () => clearTimeout(timer));
  }

  #linkEnded(link: Link): void {
    if (!this.#uncounted.has(link)) return;
    if (!link.successor) return this.#giveUp(link);
    // The next link resends the broadcast with the same request.
    void link.successor.then((next) => this.#stopWaiting(link) && this.expect(next));
    this.#awaitSign(link);
  }

  #omit(link: Link): void {
    this.#giveUp(link);
    if (this.#isComplete) this.#services.omissions.note("a broadcast with acks", `the clients of ${link.name}`);
    this.#isComplete = false;
  }

  #giveUp(link: Link): void {
    link.forget(this.request);
    this.#count(link, this.#listener.recipientsAt(link));
  }

  #receive(link: Link, response: ResponseFrame): void {
    if (response.kind === "ack") {
      const args = this.#argumentsOf(response.packet);
      if (!args) return;
      this.#acks++;
      this.#listener.ack(...args);
    } else if (response.kind === "reply" && response.body.error) {
      const message = `a broadcast with acks failed: ${response.body.error.message}`;
      this.#services.report(new StarlingError("request_failed", message));
    } else {
      this.#count(link, (response.body as { count: number }).count);
    }
    if (this.#uncounted.size === 0 && this.#acks >= this.#recipients) this.#finish();
  }

  #count(link: Link, recipients: number): void {
    if (!this.#stopWaiting(link)) return;
    this.#recipients += recipients;
    if (this.#uncounted.size === 0) this.#listener.counted(this.#recipients);
  }

  /** Returns whether the link's count was still awaited. */
  #stopWaiting(link: Link): boolean {
    this.#uncounted.get(link)?.();
    return this.#uncounted.delete(link);
  }

  #finish(): void {
    clearTimeout(this.#timer);
    for (const link of this.#links) {
      this.#stopWaiting(link);
      link.forget(this.request);
    }
  }

  #argumentsOf(packet: Packet): unknown[] | undefined {
    try {
      // socket.io reads only the first argument.
      return this.#services.codec.decode(packet).slice(0, 1);
    } catch (error) {
      this.#services.report(new StarlingError("protocol_error", `a client's ack was ignored: ${messageOf(error)}`));
      return undefined;
    }
  }
}
