// Sends broadcasts: at most one frame per node, whatever the number of recipients.
//
// Invariant: all messages for rooms with a history are submitted through one link until its node is silent or gone, so
// the rooms' owner nodes store them in the order of issue. Without any link the messages wait, for as long as the
// backlog of unconfirmed operations keeps them.

import { type Report, StarlingError } from "../errors.js";
import type { Cluster } from "../link/cluster.js";
import { type Link, nextRequest } from "../link/link.js";
import type { Codec } from "../parser.js";
import {
  frames,
  LOCAL,
  milliseconds,
  type Publication,
  RESUBMIT,
  SUBMIT,
  type Target,
  VOLATILE,
} from "../wire/outbound.js";
import type { Packet } from "../wire/packet.js";
import { type AckListener, Acks } from "./acks.js";
import { Omissions } from "./omissions.js";
import { StorageRules } from "./storage_rules.js";

export class Broadcaster {
  readonly rules = new StorageRules();
  /** Whether the other workers are another generation of a single process, whose clients this one must not reach. */
  isIsolated = false;
  readonly #cluster: Cluster;
  readonly #codec: Codec;
  readonly #report: Report;
  readonly #omissions: Omissions;
  #number = 0;
  #wasUnlinked = false;
  #submitter: Link | undefined;
  /** The messages without a reply by number, in rising order, each with its request on the submitting link. */
  readonly #unconfirmed = new Map<number, { publication: Publication; request: number }>();
  readonly #waiters: { upTo: number; resolve: () => void }[] = [];
  /** The running calls of `stored`, each for the messages with numbers in `after + 1` to `upTo`. */
  readonly #receipts = new Set<Receipt>();

  constructor(cluster: Cluster, codec: Codec, report: Report) {
    this.#codec = codec;
    this.#cluster = cluster;
    this.#report = report;
    this.#omissions = new Omissions(cluster, report);
  }

  /** The number of the last message for a history room. */
  get number(): number {
    return this.#number;
  }

  /**
   * Sends a broadcast to the nodes. `sender` is the id of the emitting socket, if any. An event that excludes another
   * socket is not stored for replay: the excluded user has a new socket id after a page reload, and would then receive
   * it.
   */
  broadcast(target: Target, flags: number, packet: Packet, event?: unknown, sender?: string): void {
    const { rooms, except } = target;
    const isForAll = !(flags & LOCAL) && (except.length === 0 || (except.length === 1 && except[0] === sender));
    const isForReplay = isForAll && this.rules.isForReplay(event, target);
    const isStored = flags === 0 && (isForReplay || (rooms.length === 1 && this.rules.hasHistory(rooms[0]!)));
    if (this.isIsolated) flags |= LOCAL;
    this.checkLinked();
    if (isStored) {
      const number = this.#cluster.positions.nextShared();
      this.#publish({ number, target, packet, isForReplay });
    } else if (flags & VOLATILE) {
      this.#cluster.sendToAll(frames.broadcast(target, flags, packet), true, rooms);
    } else {
      this.#cluster.sendNumbered(frames.broadcast(target, flags, packet), rooms);
    }
    if (!isStored && this.rules.retains(event)) this.retain(target, isForAll, packet);
  }

  /**
   * Updates the rooms' retained event (the one sent at every join) after a broadcast that the nodes do not store. With
   * `isValue`, `packet` becomes the retained event; otherwise the node deletes the current one.
   */
  retain(target: Target, isValue: boolean, packet: Packet): void {
    const link = (this.#submitter ??= this.#chooseSubmitter());
    link?.send(frames.retain(target, isValue, packet));
  }

  broadcastWithAck(target: Target, flags: number, packet: Packet, timeout: number, listener: AckListener): void {
    this.checkLinked();
    const acks = new Acks({ codec: this.#codec, omissions: this.#omissions, report: this.#report }, listener, timeout);
    const frame = frames.broadcastAck(acks.request, milliseconds(timeout), target, flags, packet);
    const numbered = flags & VOLATILE ? undefined : frames.at(this.#cluster.positions.nextWithAcks(), frame);
    if (numbered) this.#cluster.backlog.keep(numbered);
    for (const link of this.#cluster.links) acks.expect(link);
    if (numbered) for (const link of this.#cluster.interruptions.links) acks.expect(link);
    for (const link of this.#cluster.share(numbered ?? frame)) link.send(numbered ?? frame);
  }

  /** Resolves when every earlier message for a history room has been stored or reported as failed. */
  async confirmed(): Promise<void> {
    if (this.#unconfirmed.size === 0) return;
    await new Promise<void>((resolve) => this.#waiters.push({ upTo: this.#number, resolve }));
  }

  /** Calls `emit`, and waits until the owners have acknowledged its messages for history rooms. */
  async stored(emit: () => void): Promise<void> {
    const receipt: Receipt = { after: this.#number, upTo: Infinity };
    this.#receipts.add(receipt);
    try {
      emit();
      receipt.upTo = this.#number;
      if (receipt.upTo === receipt.after) throw new StarlingError("publish_failed", "no stored event was emitted");
      await this.confirmed();
      if (receipt.failure) throw receipt.failure;
    } finally {
      this.#receipts.delete(receipt);
    }
  }

  /** Submits the messages that have no reply through another link, if that is needed and possible. */
  linksChanged(): void {
    const previous = this.#submitter;
    if (previous && this.#cluster.preferred.includes(previous)) return;
    this.#submitter = undefined;
    for (const { publication, request } of [...this.#unconfirmed.values()]) {
      previous?.forget(request);
      this.#submit(publication, SUBMIT | RESUBMIT);
    }
  }

  /** Warns about the first of the broadcasts and bulk operations that reach no node. */
  checkLinked(): void {
    const wasUnlinked = this.#wasUnlinked;
    this.#wasUnlinked = !this.#cluster.isLinked && !this.#cluster.isKeeping;
    if (wasUnlinked || !this.#wasUnlinked) return;
    const message =
      "broadcasts and bulk operations are lost while no node is linked: await useStarling first, or use an Emitter";
    this.#report(new StarlingError("node_unreachable", message));
  }

  #publish(publication: Publication): void {
    const marker = frames.at(publication.number, frames.publish(0, 0, publication));
    this.#number = publication.number;
    this.#cluster.backlog.keep(marker);
    this.#cluster.beginPublish();
    const submitter = this.#submit(publication, SUBMIT);
    for (const link of this.#cluster.share(marker, false, submitter)) link.send(marker);
  }

  /** With the home link as the submitter, all carried links share one marker. */
  #chooseSubmitter(): Link | undefined {
    const { home, preferred } = this.#cluster;
    return home?.responsive && !home.draining ? home : randomOf(preferred);
  }

  #submit(publication: Publication, flags: number): Link | undefined {
    const link = (this.#submitter ??= this.#chooseSubmitter());
    if (!link && this.#cluster.isKeeping)
      return void this.#unconfirmed.set(publication.number, { publication, request: 0 });
    if (!link) return void this.#settle(publication, "no node is linked");
    const request = nextRequest();
    link.expect(request, (response) => {
      link.forget(request);
      if (response instanceof StarlingError) return this.#settle(publication, response.message);
      this.#settle(publication, response.kind === "reply" ? response.body.error?.message : undefined);
    });
    this.#unconfirmed.set(publication.number, { publication, request });
    const frame = frames.publish(request, flags, publication);
    link.send(flags & RESUBMIT ? frame : frames.at(publication.number, frame));
    return link;
  }

  #settle({ number, target }: Publication, failure: string | undefined): void {
    this.#unconfirmed.delete(number);
    if (this.#waiters.length > 0) {
      const [oldest = Infinity] = this.#unconfirmed.keys();
      while (this.#waiters[0] && this.#waiters[0].upTo < oldest) this.#waiters.shift()!.resolve();
    }
    if (failure === undefined) return;
    const [namespace, room = ""] = [target.namespace, ...target.rooms];
    const message = `the history of room ${JSON.stringify(room)} of ${namespace} may lack an event: ${failure}`;
    const error = new StarlingError("publish_failed", message);
    for (const receipt of this.#receipts) if (receipt.after < number && number <= receipt.upTo) receipt.failure = error;
    this.#report(error);
  }
}

interface Receipt {
  after: number;
  upTo: number;
  failure?: StarlingError;
}

function randomOf<T>(items: readonly T[]): T | undefined {
  return items[Math.floor(Math.random() * items.length)];
}
