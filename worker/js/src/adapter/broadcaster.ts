// Sends broadcasts: one frame per node, whatever the number of recipients.
//
// Invariant: all messages for history rooms are submitted through one link until that link ends, so their owners store
// them in the order of issue.

import { messageOf, type Report, StarlingError } from "../errors.js";
import type { Cluster } from "../link/cluster.js";
import { type Link, nextRequest } from "../link/link.js";
import { frames, milliseconds, type Publication, RESUBMIT, SUBMIT, type Target, VOLATILE } from "../wire/outbound.js";
import { argumentsOf, type Packet } from "../wire/packet.js";
import { matches } from "./rooms.js";

export interface AckListener {
  /** Called once, when all nodes have counted their recipients. */
  counted(recipients: number): void;
  ack(...args: unknown[]): void;
}

export class Broadcaster {
  /** The patterns of `workers.history`. */
  historyRooms: readonly string[] = [];
  readonly #cluster: Cluster;
  readonly #report: Report;
  #number = 0;
  #submitter: Link | undefined;
  /** The numbers of the messages without a reply, in rising order. */
  readonly #unconfirmed = new Set<number>();
  readonly #waiters: { upTo: number; resolve: () => void }[] = [];

  constructor(cluster: Cluster, report: Report) {
    this.#cluster = cluster;
    this.#report = report;
  }

  /** The number of the last message for a history room. */
  get number(): number {
    return this.#number;
  }

  hasHistory(room: string): boolean {
    return this.historyRooms.some((pattern) => matches(pattern, room));
  }

  broadcast(target: Target, flags: number, seq: number, packet: Packet): void {
    const { namespace, rooms, except } = target;
    if (flags === 0 && rooms.length === 1 && this.hasHistory(rooms[0]!)) {
      this.#publish({ number: this.#number + 1, namespace, room: rooms[0]!, except, seq, packet });
    } else {
      this.#cluster.sendToAll(frames.broadcast(target, flags, seq, packet), (flags & VOLATILE) !== 0);
    }
  }

  /** If a link ends first, the count stays incomplete and socket.io reports a timeout with the acks that it has. */
  broadcastWithAck(target: Target, flags: number, packet: Packet, timeout: number, listener: AckListener): void {
    const links = this.#cluster.links;
    if (links.length === 0) return;
    const request = nextRequest();
    const frame = frames.broadcastAck(request, milliseconds(timeout), target, flags, packet);
    const finish = () => {
      clearTimeout(timer);
      for (const link of links) link.forget(request);
    };
    const timer = setTimeout(finish, milliseconds(timeout)).unref();
    let [uncounted, recipients, acks] = [links.length, 0, 0];
    for (const link of links) {
      link.expect(request, (response) => {
        if (response instanceof StarlingError) return;
        if (response.kind === "ack") {
          const args = this.#ackArguments(response.packet);
          if (!args) return;
          acks++;
          listener.ack(...args);
        } else if (response.kind === "reply" && response.body.error) {
          this.#report(
            new StarlingError("request_failed", `a broadcast with acks failed: ${response.body.error.message}`),
          );
        } else {
          recipients += (response.body as { count: number }).count;
          if (--uncounted === 0) listener.counted(recipients);
        }
        if (uncounted === 0 && acks >= recipients) finish();
      });
      link.send(frame);
    }
  }

  /** Resolves when every earlier message for a history room has been stored or reported as failed. */
  async confirmed(): Promise<void> {
    if (this.#unconfirmed.size === 0) return;
    await new Promise<void>((resolve) => this.#waiters.push({ upTo: this.#number, resolve }));
  }

  linkClosed(link: Link): void {
    if (this.#submitter === link) this.#submitter = undefined;
  }

  #ackArguments(packet: Packet): unknown[] | undefined {
    try {
      // socket.io reads only the first argument.
      return argumentsOf(packet).slice(0, 1);
    } catch (error) {
      this.#report(new StarlingError("protocol_error", `a client's ack was ignored: ${messageOf(error)}`));
      return undefined;
    }
  }

  #publish(publication: Publication): void {
    const marker = frames.publish(0, 0, publication);
    this.#number = publication.number;
    this.#unconfirmed.add(publication.number);
    const submitter = this.#submit(publication, SUBMIT);
    for (const link of this.#cluster.links) if (link !== submitter) link.send(marker);
  }

  #submit(publication: Publication, flags: number): Link | undefined {
    const link = (this.#submitter ??= randomOf(this.#cluster.links));
    if (!link) return void this.#settle(publication, "no node is linked");
    const request = nextRequest();
    link.expect(request, (response) => {
      link.forget(request);
      if (response instanceof StarlingError) this.#submit(publication, SUBMIT | RESUBMIT);
      else this.#settle(publication, response.kind === "reply" ? response.body.error?.message : undefined);
    });
    link.send(frames.publish(request, flags, publication));
    return link;
  }

  #settle({ number, namespace, room }: Publication, failure: string | undefined): void {
    this.#unconfirmed.delete(number);
    if (this.#waiters.length > 0) {
      const [oldest = Infinity] = this.#unconfirmed;
      while (this.#waiters[0] && this.#waiters[0].upTo < oldest) this.#waiters.shift()!.resolve();
    }
    if (failure === undefined) return;
    const message = `the history of room ${JSON.stringify(room)} of ${namespace} may lack an event: ${failure}`;
    this.#report(new StarlingError("publish_failed", message));
  }
}

function randomOf<T>(items: T[]): T | undefined {
  return items[Math.floor(Math.random() * items.length)];
}
