// Runs the handlers of `online` and `offline`.
//
// Invariants: the handlers for one user run one after another; the end of each event is reported until a node has
// accepted the report, so that a handler that ends late is followed by the user's present status.

import { type Ages, HANDLER_MS, Work } from "../engine/work.js";
import { messageOf, type Report, StarlingError } from "../errors.js";
import type { Cluster } from "../link/cluster.js";
import { type Link, nextRequest, rethrow } from "../link/link.js";
import type { Scopes } from "../scopes.js";
import { sleep, soon } from "../timers.js";
import type { StatusFrame } from "../wire/inbound.js";
import { frames } from "../wire/outbound.js";
import type { Status, StatusHandler } from "./types.js";

const REPEAT_MS = 1000;
/** What a close waits for. Here an `ack` is a HANDLED that no node has accepted yet. */
const BEFORE_CLOSE: Ages = { handler: HANDLER_MS, ack: 3 * REPEAT_MS };

type Event = StatusFrame & { link: Link };

export class Statuses {
  readonly #cluster: Cluster;
  readonly #scopes: Scopes;
  readonly #report: Report;
  readonly #handlers: Record<Status, readonly StatusHandler[]> = { online: [], offline: [] };
  /** The users whose handlers are running, each with the newest event that waits for them. */
  readonly #waiting = new Map<string, Event | undefined>();
  readonly #work = new Work();
  #stopped = false;

  constructor(cluster: Cluster, scopes: Scopes, report: Report) {
    this.#cluster = cluster;
    this.#scopes = scopes;
    this.#report = report;
  }

  get hasWork(): boolean {
    return this.#work.has(this.#cluster.isLinked ? BEFORE_CLOSE : { handler: HANDLER_MS });
  }

  add(status: Status, handler: StatusHandler): void {
    if (status !== "online" && status !== "offline")
      throw new StarlingError("invalid_argument", 'the events of starling.on are "online" and "offline"');
    if (typeof handler !== "function") throw new TypeError(`the handler of ${status} must be a function`);
    this.#handlers[status] = [...this.#handlers[status], handler];
  }

  receive(link: Link, frame: StatusFrame): void {
    const event = { ...frame, link };
    if (!this.#waiting.has(event.user)) return void this.#serve(event).catch(rethrow);
    const replaced = this.#waiting.get(event.user);
    this.#waiting.set(event.user, event);
    if (replaced) this.#confirm(replaced, true).catch(rethrow);
  }

  /** Starts no more handlers. When the links end, the nodes send the open events to another worker. */
  stop(): void {
    this.#stopped = true;
  }

  async #serve(first: Event): Promise<void> {
    const { user } = first;
    for (let event: Event | undefined = first; event && !this.#stopped; event = this.#waiting.get(user)) {
      this.#waiting.set(user, undefined);
      const group = this.#work.begin("handler");
      const succeeded = await this.#call(event.online ? "online" : "offline", user);
      this.#confirm(event, succeeded).catch(rethrow);
      this.#work.end(group);
    }
    this.#waiting.delete(user);
  }

  /** Returns whether all handlers have succeeded. */
  async #call(status: Status, user: string): Promise<boolean> {
    let succeeded = true;
    for (const handler of this.#handlers[status]) {
      try {
        await this.#scopes.create().runInAsyncScope(() => handler({ user }));
      } catch (cause) {
        succeeded = false;
        const message = `a handler of ${status} failed, so the event will be repeated: ${messageOf(cause)}`;
        soon(() => this.#report(new StarlingError("handler_failed", message, { cause })));
      }
    }
    return succeeded;
  }

  /** A report is repeated only after its replies, because a node answers a second one with another event. */
  async #confirm({ link: source, number, user }: Event, succeeded: boolean): Promise<void> {
    const isAcceptedBy = async (link: Link) => {
      const request = nextRequest();
      const response = await link.request(frames.handled(request, number, user, succeeded), request);
      return (response as { body?: { accepted?: boolean } }).body?.accepted === true;
    };
    const group = this.#work.begin("ack");
    for (let links: readonly Link[] = [source]; !this.#stopped; links = this.#cluster.preferred) {
      if ((await Promise.all(links.map(isAcceptedBy))).includes(true)) break;
      await sleep(REPEAT_MS, undefined, { ref: false });
    }
    this.#work.end(group);
  }
}
