// The links to all nodes: discovery, and reconnects with backoff.
//
// Invariant: a node never gets a second HELLO while it has a link, because that would replace the link and close its
// clients. A configured URL may lead to any node, so it is used only while there is no link at all.

import { setMaxListeners } from "node:events";
import { messageOf, type Report, StarlingError } from "../errors.js";
import { performance, sleep } from "../timers.js";
import type { TlsOptions } from "../types.js";
import { atMost, until } from "../wait.js";
import type {
  ConnectionError,
  ConnectionFrame,
  Eviction,
  KeyFrame,
  Member,
  NodeFrame,
  NodeSettings,
  StatusFrame,
} from "../wire/inbound.js";
import { frames, type Hello } from "../wire/outbound.js";
import { Absences } from "./absences.js";
import { everyAddress, originOf, originOfUrl, type Seeds } from "./address.js";
import { Backlog } from "./backlog.js";
import { dial } from "./dial.js";
import { Gate } from "./gate.js";
import { bucketOf } from "./interest.js";
import { Link, nextRequest } from "./link.js";
import { holdMs } from "./output.js";
import { Positions } from "./positions.js";
import { onTick, TICK_MS } from "./ticks.js";
import { tlsFor } from "./tls.js";

const BACKOFF_MS = { first: 50, max: 1000 };
/** How long the start waits for the nodes after the first one. */
const START_TICKS = 8;
/** While no node is reachable, every this many attempts are reported. */
const REPORT_ATTEMPTS = 30;
/** How long a worker that closes waits for the links over which it must resend operations. */
const RELINK_MS = 3000;

export interface ClusterOptions {
  seeds: Seeds;
  credentials: Record<string, string>;
  tls?: TlsOptions | undefined;
  bufferMax: number;
  report: Report;
}

export interface ClusterHandler {
  hello(): Hello;
  /** HELLO has been sent. */
  linked(link: Link): void;
  welcome(link: Link, settings: NodeSettings): void;
  evict(link: Link, eviction: Eviction): void;
  keyFrame(link: Link, frame: KeyFrame): void;
  connectionError(error: ConnectionError): void;
  status(link: Link, frame: StatusFrame): void;
  /** Returns false to get the same frame again in the next turn of the event loop. */
  connectionFrame(link: Link, frame: ConnectionFrame): boolean;
  relayed(sender: string, bytes: Buffer): void;
  workersChanged(): void;
  /** All links are about to end in order. */
  leaving(): void;
  closed(link: Link): void;
}

/** What a node has reported on its link. */
interface View {
  /** With revision 1, undefined until a link to the configured URL gets WELCOME. */
  node: Member["node"] | undefined;
  members: Member[];
  workers: string[];
  /** Those of `workers` that have revision 2 of the protocol. */
  revised: string[];
  /** Whether every thread of the node knows the worker, so that no handshake is refused for lack of one. */
  ready: boolean;
  /** Whether a SYNC that confirms the backlog awaits its reply. */
  confirming?: boolean;
  /** Completes the attempt to link; undefined once the link is established. */
  settle: ((error?: unknown) => void) | undefined;
}

export class Cluster {
  readonly positions = new Positions();
  readonly absences = new Absences();
  readonly backlog: Backlog;
  readonly #gate = new Gate();
  readonly #stopTicks = onTick(() => this.#tick());
  readonly #options: ClusterOptions;
  readonly #handler: ClusterHandler;
  readonly #views = new Map<Link, View>();
  /** The nodes that are being dialled, each with the end of its first attempt. */
  readonly #dialling = new Map<Member["node"], Promise<void>>();
  readonly #stopped = new AbortController();
  #lastMembers: Member[] = [];
  #lastWorkers: string[] = [];
  /** The node of this instance, as it lists itself. The other nodes list its worker port. */
  #home: Member | undefined;
  /** The nodes that were shutting down when their last links ended. */
  readonly #drained = new Set<Member["node"]>();
  #wasIntact = false;
  #guarded = false;
  #started = false;
  #silenced = false;
  #ended = false;
  #bootstrapping = false;
  #onEmpty: (() => void)[] = [];

  constructor(options: ClusterOptions, handler: ClusterHandler) {
    this.#options = options;
    this.#handler = handler;
    this.backlog = new Backlog(this.positions, options.bufferMax);
    setMaxListeners(0, this.#stopped.signal);
  }

  /** The open links, oldest first. */
  get links(): Link[] {
    return [...this.#views.keys()];
  }

  /** The links whose nodes respond or, if none does, all. */
  get preferred(): Link[] {
    const responsive = this.links.filter((link) => link.responsive);
    return responsive.length > 0 ? responsive : this.links;
  }

  /** Whether all nodes and workers have revision 2 of the protocol. */
  get revised(): boolean {
    return [...this.#views].every(([link, view]) => link.revised && view.revised.length === view.workers.length);
  }

  /** Whether all linked nodes have at least this revision of the protocol. */
  nodesHave(revision: number): boolean {
    return this.links.every((link) => link.revision >= revision);
  }

  /** Whether the cluster has ever had a worker with middleware or handlers. */
  get guarded(): boolean {
    return this.#guarded;
  }

  isRevised(worker: string): boolean {
    return [...this.#views.values()].some((view) => view.revised.includes(worker));
  }

  /** The names of the nodes that assign clients to this worker. */
  get nodes(): string[] {
    return [...this.#views].flatMap(([link, view]) => (view.ready ? [link.name] : []));
  }

  /** The ids of the workers that are linked to any node, including this one. A silent node's list is outdated. */
  get workers(): Set<string> {
    return new Set(this.preferred.flatMap((link) => this.#views.get(link)!.workers));
  }

  /** The wait of a frame that is not urgent. */
  get holdMs(): number {
    return holdMs(this.#views.size);
  }

  get isLinked(): boolean {
    return this.#views.size > 0 && !this.#ended;
  }

  /** Whether an operation that finds no link is kept for the next one. */
  get isKeeping(): boolean {
    return !this.#stopped.signal.aborted && this.backlog.isIntact;
  }

  /** The names of the nodes that may be running, have no link, and have not confirmed all broadcasts. */
  get behind(): string[] {
    const linked = [...this.#views.values()].map((view) => view.node);
    const absent = this.#lastMembers.filter(({ node }) => !linked.includes(node) && !this.#drained.has(node));
    return absent.filter(({ node }) => this.backlog.lacks(node, "visible")).map(({ name }) => name);
  }

  reaches(link: Link, worker: string): boolean {
    return this.#views.get(link)?.workers.includes(worker) ?? false;
  }

  /** With `rooms`, a node that has no members in them gets the frame a little later. */
  sendToAll(frame: Buffer, volatile = false, rooms: readonly string[] = []): void {
    const [buckets, ms] = [rooms.map(bucketOf), this.holdMs];
    for (const link of this.#views.keys()) link.send(frame, volatile, link.interest.mayHave(buckets) ? 0 : ms);
  }

  /** As `sendToAll`, for an operation that a client must not miss. */
  sendNumbered(frame: Buffer, rooms: readonly string[] = []): void {
    const numbered = frames.at(this.positions.nextShared(), frame);
    this.backlog.keep(numbered);
    const [buckets, ms] = [rooms.map(bucketOf), this.holdMs];
    for (const link of this.#views.keys()) link.sendNumbered(numbered, link.interest.mayHave(buckets) ? 0 : ms);
  }

  /** Sends an EMIT to its socket's node, and returns its position. */
  sendEmit(link: Link, frame: Buffer): number {
    const position = this.positions.next();
    const numbered = frames.at(position, frame);
    this.backlog.keep(numbered);
    link.sendNumbered(numbered);
    return position;
  }

  sendPark(frame: Buffer): void {
    const numbered = frames.at(this.positions.nextShared({ visible: false }), frame);
    this.backlog.keep(numbered);
    for (const link of this.#views.keys()) if (link.revised) link.sendNumbered(numbered);
  }

  async sync(): Promise<void> {
    await Promise.all(this.links.map((link) => link.sync()));
  }

  /** Resolves when one node is linked and each of the others has been tried once, or does not respond. */
  async start(timeout: number): Promise<void> {
    await this.#bootstrap(performance.now() + timeout);
    const tried = Promise.all(this.#dialling.values()).then(() => true);
    for (let tick = 0; tick < START_TICKS; tick++)
      if (await Promise.race([tried, sleep(TICK_MS, false, { ref: false })])) break;
    this.#started = true;
  }

  /** Waits briefly for the nodes that are `behind`, and reports those that remain so. */
  async relinked(): Promise<void> {
    // After a long computation, only this shows that a link has ended.
    await atMost(RELINK_MS, this.sync());
    await until(() => this.behind.length === 0 || !this.isKeeping, RELINK_MS);
    this.#reportBehind();
  }

  /** Reports no more problems with links, because the worker is closing. */
  silence(): void {
    this.#silenced = true;
  }

  /** Keeps the open links but opens no more. */
  stopDialling(): void {
    this.silence();
    this.#stopped.abort();
    this.#stopTicks();
    this.#handler.workersChanged();
  }

  /** Ends all links after the frames that were sent. */
  endLinks(): void {
    this.#handler.leaving();
    for (const link of this.links) link.end();
  }

  /** Resolves when all links have ended, and opens no more. */
  async close(): Promise<void> {
    this.stopDialling();
    this.#ended = true;
    if (this.#views.size === 0) return;
    this.endLinks();
    await new Promise<void>((resolve) => this.#onEmpty.push(resolve));
  }

  /** Gets a first link. Without a deadline it retries until the worker closes. */
  async #bootstrap(deadline?: number): Promise<void> {
    this.#bootstrapping = true;
    const seeds = this.#options.seeds.map(originOfUrl);
    for (let attempt = 0; !this.#stopped.signal.aborted; attempt++) {
      const origins = [...seeds, ...this.#lastMembers.map((member) => this.#originOf(member))];
      const round = Math.floor(attempt / origins.length);
      try {
        await this.#link(origins[attempt % origins.length]!, undefined, round);
        this.#bootstrapping = false;
        return this.#discover();
      } catch (error) {
        if (deadline !== undefined && isPermanent(error)) throw error;
        const failure = unreachable(`Starling at ${seeds.join(", ")}`, error);
        if (deadline !== undefined && performance.now() >= deadline && attempt + 1 >= seeds.length) throw failure;
        failure.message += "; waiting for it";
        if (attempt % (REPORT_ATTEMPTS * origins.length) === origins.length) this.#warn(failure);
      }
      await this.#backoff(round);
    }
  }

  #discover(): void {
    if (this.#bootstrapping || this.#stopped.signal.aborted) return;
    if (this.#views.size === 0) return void this.#bootstrap();
    for (const { node } of this.#members()) {
      if (this.#dialling.has(node) || !this.#missing(node)) continue;
      this.#dialling.set(node, new Promise((tried) => void this.#redial(node, tried)));
    }
  }

  async #redial(node: Member["node"], tried: () => void): Promise<void> {
    for (let attempt = 0, member; (member = this.#missing(node)); attempt++) {
      try {
        await this.#link(this.#originOf(member), node, attempt);
      } catch (error) {
        if (attempt === 0 && !this.#hasRetired(member))
          this.#warn(unreachable(`${member.name} at ${this.#originOf(member)}`, error));
        tried();
        await this.#backoff(attempt);
      }
    }
    this.#dialling.delete(node);
    tried();
  }

  #members(): Member[] {
    return [...this.#views.values()].flatMap((view) => view.members);
  }

  /** The member, if it is in the cluster and should be dialled now. */
  #missing(node: Member["node"]): Member | undefined {
    if (this.#bootstrapping || this.#stopped.signal.aborted) return undefined;
    if ([...this.#views.values()].some((view) => view.node === node)) return undefined;
    return this.#members().find((member) => member.node === node);
  }

  /** Resolves when the node has listed the cluster and is ready to assign clients. */
  async #link(origin: string, node: Member["node"] | undefined, round: number): Promise<void> {
    const { seeds, tls, credentials, bufferMax, report } = this.#options;
    const options = { ...tlsFor(origin, seeds, tls), ...everyAddress(round) };
    // If all links have ended at once, that must show before HELLO describes the others.
    if (this.#started) await this.sync();
    const { socket, node: reached, revision } = await dial(origin, credentials, this.#stopped.signal, options);
    if (this.#stopped.signal.aborted || (node !== undefined && !this.#missing(node))) return void socket.destroy();
    if (node !== undefined && (revision >= 2 ? reached !== node : this.#isShared(origin, node))) {
      socket.destroy();
      throw new Error("the address leads to another node; give each its own server.admin_listen or server.admin_url");
    }
    const handler = { frame: this.#frame, responsivenessChanged: this.#responsivenessChanged, closed: this.#closed };
    const link = Object.assign(new Link(socket, origin, { ...handler, gate: this.#gate }, bufferMax, report), {
      revision,
    });
    const kept = reached === undefined ? undefined : this.backlog.linked(reached);
    const { resumption, notices, resent = [] } = (link.continues && kept) || {};
    const partial = this.positions.linked(reached ?? node, this.links) && this.#started;
    const history = {
      position: this.positions.shared,
      visible: this.positions.visible,
      peers: this.#lastWorkers,
      partial,
      ...(resumption && { backlog: resumption }),
    };
    await new Promise<void>((resolve, reject) => {
      // HELLO names the last broadcast before this link, so the link must get every later one.
      link.send(frames.hello({ ...this.#handler.hello(), ...history }));
      if (notices) link.send(notices);
      this.#handler.linked(link);
      for (const run of resent) link.send(run);
      this.#views.set(link, {
        node: reached ?? node,
        members: [],
        workers: [],
        revised: [],
        ready: false,
        settle: (error) => (error ? reject(error) : resolve()),
      });
      this.#handler.workersChanged();
    });
    await link.sync();
    const view = this.#views.get(link);
    if (view) view.ready = true;
  }

  #tick(): void {
    this.backlog.tick();
    if (this.backlog.isConfirmationDue) {
      // Until a node has listed the others, its confirmation would drop what they need.
      for (const [link, view] of this.#views) if (!view.settle) this.#confirm(link, view);
    }
    const wasIntact = this.#wasIntact;
    this.#wasIntact = this.backlog.isIntact;
    if (!wasIntact || this.#wasIntact) return;
    this.#reportBehind();
    this.#handler.workersChanged();
  }

  #confirm(link: Link, view: View): void {
    if (view.node === undefined || view.confirming || !this.backlog.lacks(view.node, "last")) return;
    const [confirm, request] = [this.backlog.confirmation(view.node), nextRequest()];
    if (!link.continues) return confirm();
    view.confirming = true;
    link.expect(request, (response) => {
      link.forget(request);
      view.confirming = false;
      if (!(response instanceof StarlingError)) confirm();
    });
    link.send(frames.sync(request));
  }

  #reportBehind(): void {
    if (this.behind.length === 0) return;
    const message = `broadcasts for the clients of ${this.behind.join(", ")} may be lost: no new link came in time`;
    this.#options.report(new StarlingError("node_unreachable", message));
  }

  /** Whether another node is listed under the same address. */
  #isShared(origin: string, node: Member["node"]): boolean {
    return this.#members().some((member) => member.node !== node && this.#originOf(member) === origin);
  }

  readonly #responsivenessChanged = (link: Link): void => {
    if (!link.responsive)
      this.#warn(new StarlingError("node_unreachable", `${link.name} does not respond; calls go on without it`));
    this.#handler.workersChanged();
  };

  readonly #frame = (link: Link, frame: NodeFrame): boolean => {
    if ("conn" in frame) return this.#handler.connectionFrame(link, frame);
    const view = this.#views.get(link)!;
    if (frame.kind === "relayed") {
      this.#handler.relayed(frame.sender, frame.bytes);
    } else if (frame.kind === "evict") {
      this.#handler.evict(link, frame);
    } else if (frame.kind === "vacate" || frame.kind === "locate" || frame.kind === "grant") {
      this.#handler.keyFrame(link, frame);
    } else if (frame.kind === "connection_error") {
      this.#handler.connectionError(frame.error);
    } else if (frame.kind === "status") {
      this.#handler.status(link, frame);
    } else if (frame.kind === "welcome") {
      view.node = frame.body.node;
      link.name = frame.body.name;
      this.#handler.welcome(link, frame.body.settings);
    } else if (frame.kind === "cluster") {
      this.#lastMembers = view.members = frame.body.nodes;
      this.#home ??= view.members.find(({ node, worker_port }) => node === view.node && !worker_port);
      for (const { node } of view.members) this.backlog.listed(node);
      view.workers = frame.body.workers;
      view.revised = frame.body.revised ?? [];
      this.absences.listed(view.node, link, view.workers, frame.body.own ?? []);
      link.draining = frame.body.draining ?? false;
      this.#guarded ||= frame.body.guarded ?? false;
      this.#lastWorkers = [...this.workers];
      view.settle?.();
      view.settle = undefined;
      this.#handler.workersChanged();
      this.#discover();
    }
    return true;
  };

  readonly #closed = (link: Link, reason: StarlingError): void => {
    const { node, members, settle } = this.#views.get(link)!;
    this.#views.delete(link);
    this.absences.unlinked(node, link, link.mayBeRunning);
    this.positions.lost(node, this.links);
    if (node !== undefined) {
      this.backlog.unlinked(node);
      this.#drained[link.draining ? "add" : "delete"](node);
    }
    if (members.length === 1 && (!link.responsive || reason.code === "overflow")) this.positions.lostOnlyNode();
    if (settle) settle(reason);
    else if (!this.#hasRetired(members.find((member) => member.node === node))) this.#warn(reason);
    this.#handler.closed(link);
    // A node delivers a resent EMIT only if an operation for all nodes follows it.
    if (link.continues && this.positions.mark.last > this.positions.shared) this.sendPark(frames.emptyPark());
    this.#handler.workersChanged();
    if (this.#views.size === 0) for (const resolve of this.#onEmpty.splice(0)) resolve();
    this.#discover();
  };

  /** Whether this is another instance that has shut down, as some do in every rollout. */
  #hasRetired(member: Member | undefined): boolean {
    return member?.worker_port !== undefined && this.#drained.has(member.node);
  }

  #originOf(member: Member): string {
    return originOf(member.worker_port && member.node === this.#home?.node ? this.#home : member, this.#options.seeds);
  }

  #warn(warning: StarlingError): void {
    if (!this.#silenced) this.#options.report(warning);
  }

  /** Ends early when the worker closes. */
  async #backoff(attempt: number): Promise<void> {
    const delay = Math.min(BACKOFF_MS.first * 2 ** attempt, BACKOFF_MS.max) * (0.5 + Math.random() / 2);
    await sleep(delay, undefined, { signal: this.#stopped.signal }).catch(() => {});
  }
}

function isPermanent(error: unknown): boolean {
  return error instanceof StarlingError && error.code === "link_refused";
}

function unreachable(what: string, cause: unknown): StarlingError {
  return new StarlingError("node_unreachable", `cannot link to ${what}: ${messageOf(cause)}`, { cause });
}
