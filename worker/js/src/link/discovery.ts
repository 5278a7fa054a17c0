// Decides which nodes to dial, and retries with backoff.
//
// Invariant: a node never gets a second HELLO while it has a link, because that would replace the link and close its
// clients. A configured URL may lead to any node, so it is used only while there is no link at all.

import { messageOf, type Report, StarlingError } from "../errors.js";
import { performance, sleep } from "../timers.js";
import type { Member } from "../wire/inbound.js";
import { originOf, originOfUrl, type Seeds } from "./address.js";
import { backoff } from "./dial.js";
import { TICK_MS } from "./ticks.js";

/** How long the start waits for the nodes after the first one. */
const START_TICKS = 8;
/** While no node is reachable, every this many attempts are reported. */
const REPORT_ATTEMPTS = 30;

/** A linked node, and the nodes that it has listed. */
interface View {
  readonly node: Member["node"];
  readonly members: Member[];
}

interface Linker {
  readonly views: ReadonlyMap<unknown, View>;
  isInterrupted(node: Member["node"]): boolean;
  link(origin: string, node: Member["node"] | undefined, round: number): Promise<void>;
  warn: Report;
}

export class Discovery {
  readonly #seeds: Seeds;
  readonly #stopped: AbortSignal;
  readonly #linker: Linker;
  /** The nodes that are being dialled, each with the end of its first attempt. */
  readonly #dialling = new Map<Member["node"], Promise<void>>();
  /** The node of this instance, as it lists itself. The other nodes list its worker port. */
  #home: Member | undefined;
  /** The nodes that were shutting down when their last links ended. */
  readonly #drained = new Set<Member["node"]>();
  /** The entries with which the linked and the interrupted nodes were dialled. */
  readonly #dialled = new Map<Member["node"], Member>();
  #lastMembers: Member[] = [];
  #bootstrapping = false;

  constructor(seeds: Seeds, stopped: AbortSignal, linker: Linker) {
    this.#seeds = seeds;
    this.#stopped = stopped;
    this.#linker = linker;
  }

  /** The nodes that may be running and have no link. */
  get absent(): Member[] {
    return this.#lastMembers.filter(({ node }) => !this.#isLinked(node) && !this.#drained.has(node));
  }

  /** Links to one node within the timeout, and then waits briefly for the first attempt at each of the others. */
  async start(timeout: number): Promise<void> {
    await this.#bootstrap(performance.now() + timeout);
    const tried = Promise.all(this.#dialling.values()).then(() => true);
    for (let tick = 0; tick < START_TICKS; tick++)
      if (await Promise.race([tried, sleep(TICK_MS, false, { ref: false })])) break;
  }

  /** Dials the listed nodes that have no link. */
  discover(): void {
    if (this.#bootstrapping || this.#stopped.aborted) return;
    if (this.#linker.views.size === 0) return void this.#bootstrap();
    for (const { node } of this.#members()) {
      if (this.#dialling.has(node) || !this.#missing(node)) continue;
      this.#dialling.set(node, new Promise((tried) => void this.#redial(node, tried)));
    }
  }

  listed(view: View): void {
    this.#lastMembers = view.members;
    this.#home ??= view.members.find(({ node, worker_port }) => node === view.node && !worker_port);
  }

  unlinked(node: Member["node"], wasDraining: boolean): void {
    this.#drained[wasDraining ? "add" : "delete"](node);
    if (!this.#linker.isInterrupted(node)) this.#dialled.delete(node);
  }

  /** Whether a connection that was dialled for this node, or for any, may still become a link. */
  needs(node: Member["node"] | undefined): boolean {
    return node === undefined ? !this.#stopped.aborted : this.#missing(node) !== undefined;
  }

  /** Whether this is another instance that has shut down, as some do in every rollout. */
  hasRetired(member: Member | undefined): boolean {
    return member?.worker_port !== undefined && this.#drained.has(member.node);
  }

  /** Gets a first link. Without a deadline it retries until the worker closes. */
  async #bootstrap(deadline?: number): Promise<void> {
    this.#bootstrapping = true;
    const seeds = this.#seeds.map(originOfUrl);
    for (let attempt = 0; !this.#stopped.aborted; attempt++) {
      const origins = [...seeds, ...this.#lastMembers.map((member) => this.#originOf(member))];
      const round = Math.floor(attempt / origins.length);
      try {
        await this.#linker.link(origins[attempt % origins.length]!, undefined, round);
        this.#bootstrapping = false;
        return this.discover();
      } catch (error) {
        if (deadline !== undefined && isPermanent(error)) throw error;
        const failure = unreachable(`Starling at ${seeds.join(", ")}`, error);
        if (deadline !== undefined && performance.now() >= deadline && attempt + 1 >= seeds.length) throw failure;
        failure.message += "; waiting for it";
        if (attempt % (REPORT_ATTEMPTS * origins.length) === origins.length) this.#linker.warn(failure);
      }
      await backoff(round, this.#stopped);
    }
  }

  async #redial(node: Member["node"], tried: () => void): Promise<void> {
    for (let attempt = 0, member; (member = this.#missing(node)); attempt++) {
      this.#dialled.set(node, member);
      try {
        await this.#linker.link(this.#originOf(member), node, attempt);
      } catch (error) {
        if (attempt === 0 && !this.hasRetired(member))
          this.#linker.warn(unreachable(`${member.name} at ${this.#originOf(member)}`, error));
        tried();
        await backoff(attempt, this.#stopped);
      }
    }
    this.#dialling.delete(node);
    if (!this.#isLinked(node) && !this.#linker.isInterrupted(node)) this.#dialled.delete(node);
    tried();
  }

  #isLinked(node: Member["node"]): boolean {
    return [...this.#linker.views.values()].some((view) => view.node === node);
  }

  /** Without UDP the nodes stop listing each other, but an interrupted one may still respond over TCP. */
  #members(): Member[] {
    const interrupted = [...this.#dialled.values()].filter(({ node }) => this.#linker.isInterrupted(node));
    return [...this.#linker.views.values()].flatMap((view) => view.members).concat(interrupted);
  }

  /** The member, if it is in the cluster and should be dialled now. */
  #missing(node: Member["node"]): Member | undefined {
    if (this.#bootstrapping || this.#stopped.aborted) return undefined;
    if (this.#isLinked(node)) return undefined;
    return this.#members().find((member) => member.node === node);
  }

  #originOf(member: Member): string {
    return originOf(member.worker_port && member.node === this.#home?.node ? this.#home : member, this.#seeds);
  }
}

function isPermanent(error: unknown): boolean {
  return error instanceof StarlingError && error.code === "link_refused";
}

function unreachable(what: string, cause: unknown): StarlingError {
  return new StarlingError("node_unreachable", `cannot link to ${what}: ${messageOf(cause)}`, { cause });
}
