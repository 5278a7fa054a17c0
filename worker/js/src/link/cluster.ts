// The links to all nodes, what each node has reported, and the operations that every link gets.

import { setMaxListeners } from "node:events";
import { type Report, StarlingError } from "../errors.js";
import { sleep } from "../timers.js";
import { atMost, until } from "../wait.js";
import type {
  ConnectionError,
  ConnectionFrame,
  Eviction,
  KeyFrame,
  Listing,
  Member,
  NodeFrame,
  NodeSettings,
  StatusFrame,
} from "../wire/inbound.js";
import { frames, type Hello, LOCAL } from "../wire/outbound.js";
import { Absences } from "./absences.js";
import { Backlog } from "./backlog.js";
import { Connector, type ConnectorOptions } from "./connector.js";
import { Discovery } from "./discovery.js";
import { Fanout } from "./fanout.js";
import { Gate } from "./gate.js";
import { bucketOf } from "./interest.js";
import { Interruptions } from "./interruptions.js";
import { Link, nextRequest } from "./link.js";
import { holdMs } from "./output.js";
import { Positions } from "./positions.js";
import { Returns } from "./returns.js";
import { onTick, tickCount } from "./ticks.js";
import type { Transport } from "./transport.js";

const DRAIN_POLL_MS = 10;
const TIMINGS_TICKS = 4;
/** An upper bound (5 s) on how long a node delays this worker's later operations while it stores a broadcast. */
const HELD_TICKS = 20;
/** How long a worker that closes waits for the links over which it must resend operations. */
const RELINK_MS = 3000;

export interface ClusterOptions extends ConnectorOptions {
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
  node: Member["node"];
  origin: string;
  members: Member[];
  /** The cluster's nodes according to the newest CLUSTER frame, while that frame is still queued behind others. */
  ahead?: Member[] | undefined;
  workers: string[];
  /** Those of `workers` that the node supervises. */
  own: string[];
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
  /**
   * The name of the node that has started this process, if any. It is the only node that sends this worker limits, such
   * as the size of the resend backlog.
   */
  #ownNodeName: string | undefined;
  readonly interruptions = new Interruptions();
  readonly backlog: Backlog;
  readonly #gate = new Gate();
  readonly #stopTicks = onTick(() => this.#tick());
  readonly #options: ClusterOptions;
  readonly #handler: ClusterHandler;
  readonly #views = new Map<Link, View>();
  readonly #connector: Connector;
  readonly #returns: Returns;
  readonly #discovery: Discovery;
  readonly #stopped = new AbortController();
  #fanout = new Fanout([]);
  #lastWorkers: string[] = [];
  #publishedAt = -Infinity;
  #wasIntact = false;
  #guarded = false;
  #started = false;
  #silenced = false;
  #ended = false;
  #onEmpty: (() => void)[] = [];

  constructor(options: ClusterOptions, handler: ClusterHandler) {
    this.#options = options;
    this.#handler = handler;
    this.backlog = new Backlog(this.positions, options.bufferMax);
    this.#connector = new Connector(options, () => this.home, this.#stopped.signal);
    this.#returns = new Returns(this.#connector, this.backlog);
    this.#discovery = new Discovery(options.seeds, this.#stopped.signal, {
      views: this.#views,
      isInterrupted: (node) => this.interruptions.isRecent(node),
      link: (origin, node, round) => this.#link(origin, node, round),
      warn: (warning) => this.#warn(warning),
    });
    setMaxListeners(0, this.#stopped.signal);
  }

  /** The open links, oldest first. */
  get links(): readonly Link[] {
    return this.#fanout.links;
  }

  /** The link to the process's own node, if that carries links. */
  get home(): Link | undefined {
    return this.#fanout.home;
  }

  /** The links whose nodes respond or, if none does, all. */
  get preferred(): readonly Link[] {
    const responsive = this.links.filter((link) => link.responsive);
    return responsive.length > 0 ? responsive : this.links;
  }

  /** Whether the cluster has ever had a worker with middleware or handlers. */
  get guarded(): boolean {
    return this.#guarded;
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
    return this.#discovery.absent.filter(({ node }) => this.backlog.lacks(node, "visible")).map(({ name }) => name);
  }

  /** Whether a node of this name is linked, or may be running. */
  has(node: string): boolean {
    return [...this.links, ...this.#discovery.absent].some(({ name }) => name === node);
  }

  reaches(link: Link, worker: string): boolean {
    return this.#views.get(link)?.workers.includes(worker) ?? false;
  }

  supervises(link: Link, worker: string): boolean {
    return this.#views.get(link)?.own.includes(worker) ?? false;
  }

  /** Sends one copy of whole frames for as many links as possible. The caller sends them on those that are returned. */
  share(run: Buffer, volatile = false, except?: Link): readonly Link[] {
    this.stamp();
    return this.#fanout.share(run, volatile, except);
  }

  /** Call this before sending the frames of an event that the nodes store. */
  beginPublish(): void {
    this.#publishedAt = tickCount();
    this.stamp();
  }

  /**
   * Sends an AFTER frame if needed, so that each node applies this worker's later frames only after the bulk joins,
   * leaves and disconnects of other workers and emitters that this worker knows of.
   */
  stamp(): void {
    const stamp = this.backlog.removals.takeUnsent();
    if (stamp) for (const link of this.#fanout.share(stamp, false, undefined)) link.send(stamp);
  }

  /** With `rooms`, a node that has no members in them gets the frame a little later. */
  sendToAll(frame: Buffer, volatile = false, rooms: readonly string[] = []): void {
    const [buckets, ms] = [rooms.map(bucketOf), this.holdMs];
    for (const link of this.share(frame, volatile)) link.send(frame, volatile, link.interest.mayHave(buckets) ? 0 : ms);
  }

  /** As `sendToAll`, for an operation that a client must not miss. */
  sendNumbered(frame: Buffer, rooms: readonly string[] = []): void {
    const numbered = frames.at(this.positions.nextShared(), frame);
    this.backlog.keep(numbered);
    const [buckets, ms] = [rooms.map(bucketOf), this.holdMs];
    for (const link of this.share(numbered)) link.send(numbered, false, link.interest.mayHave(buckets) ? 0 : ms);
  }

  /** Sends an EMIT to its socket's node, and returns its position. */
  sendEmit(link: Link, frame: Buffer): number {
    const position = this.positions.next();
    const numbered = frames.at(position, frame);
    this.backlog.keep(numbered);
    link.send(numbered);
    return position;
  }

  /**
   * Sends all nodes an operation whose loss would affect no connected client of another worker, such as PARK, which
   * stores a session for recovery. The operation is kept for resending.
   */
  sendPark(frame: Buffer): void {
    const numbered = frames.at(this.positions.nextShared({ visible: false }), frame);
    this.backlog.keep(numbered);
    for (const link of this.share(numbered)) link.send(numbered);
  }

  async sync(): Promise<void> {
    await Promise.all(this.links.map((link) => link.sync()));
  }

  /** Resolves when one node is linked and each of the others has been tried once, or does not respond. */
  async start(timeout: number): Promise<void> {
    await this.#discovery.start(timeout);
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
    for (const link of this.links) if (link !== this.home) link.end();
    this.home?.end();
  }

  /** Resolves when all links have ended, and opens no more. */
  async close(): Promise<void> {
    this.stopDialling();
    this.#ended = true;
    if (this.#views.size === 0) return;
    this.endLinks();
    await new Promise<void>((resolve) => this.#onEmpty.push(resolve));
  }

  /** Resolves when the node has listed the cluster and is ready to assign clients. */
  async #link(origin: string, node: Member["node"] | undefined, round: number): Promise<void> {
    // If all links have ended at once, that must show before HELLO describes the others.
    if (this.#started) await Promise.all(this.links.map((link) => link.syncAhead()));
    const { transport, reached } = await this.#connector.connect(origin, node, round);
    // The backlogs of all carried links must not fill the buffer of their one socket together.
    while (transport.isOpen && transport.bufferedBytes > this.#options.bufferMax / 8) await sleep(DRAIN_POLL_MS);
    if (!this.#discovery.needs(node)) return transport.destroy();
    if (node !== undefined && reached !== node) {
      transport.destroy();
      throw new Error("the address leads to another node; give each its own server.admin_listen or server.admin_url");
    }
    if (!transport.isOpen) throw new Error("the node closed the connection");
    await this.#greet(transport, origin, reached);
  }

  async #greet(transport: Transport, origin: string, node: Member["node"]): Promise<void> {
    const handler = { frame: this.#frame, responsivenessChanged: this.#responsivenessChanged, closed: this.#closed };
    const link = new Link(transport, origin, { ...handler, listedAhead: this.#ahead, gate: this.#gate }, this.#options.report);
    const { resumption, notices, resent } = this.backlog.linked(node);
    const partial = this.positions.linked(node, this.links) && this.#started;
    const history = {
      position: this.positions.shared,
      visible: this.positions.visible,
      peers: this.#lastWorkers,
      partial,
      backlog: resumption,
    };
    await new Promise<void>((resolve, reject) => {
      // HELLO names the last broadcast before this link, so the link must get every later one.
      link.send(frames.hello({ ...this.#handler.hello(), ...history }));
      if (notices) link.send(notices);
      this.#handler.linked(link);
      for (const run of resent) link.send(run);
      this.#views.set(link, {
        node,
        origin,
        members: [],
        workers: [],
        own: [],
        ready: false,
        settle: (error) => (error ? reject(error) : resolve()),
      });
      this.#fanout = new Fanout(this.#views.keys());
      this.interruptions.linked(node, link);
      if (link.responsive) this.#handler.workersChanged();
      else this.#responsivenessChanged(link);
    });
    await link.sync();
    const view = this.#views.get(link);
    if (view) view.ready = true;
  }

  #tick(): void {
    if (tickCount() % TIMINGS_TICKS === 0) for (const link of this.links) link.timings?.report();
    this.interruptions.tick(this.absences.patience);
    this.backlog.tick();
    for (const [link, { node, ready }] of this.home ? this.#views : []) {
      if (ready && !link.isCarried && link !== this.home) this.#returns.tick(link, node);
    }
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
    if (view.confirming || !this.backlog.lacks(view.node, "last")) return;
    const [confirm, request] = [this.backlog.confirmation(view.node), nextRequest()];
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

  readonly #responsivenessChanged = (link: Link): void => {
    const { origin, node } = this.#views.get(link)!;
    void this.#connector.replaceIfStalled(link, origin, node);
    if (!link.responsive)
      this.#warn(new StarlingError("node_unreachable", `${link.name} does not respond; calls go on without it`));
    this.#handler.workersChanged();
  };

  readonly #frame = (link: Link, frame: NodeFrame): boolean => {
    if ("conn" in frame) return this.#handler.connectionFrame(link, frame);
    const view = this.#views.get(link)!;
    try {
      this.#apply(link, view, frame);
    } catch (error) {
      if (this.#started || !view.settle) throw error;
      const message = `the worker cannot use its first link: ${String(error)}`;
      view.settle(new StarlingError("link_refused", message, { cause: error }));
      link.fail("link_refused", message);
    }
    return true;
  };

  #apply(link: Link, view: View, frame: NodeFrame): void {
    if (frame.kind === "relayed") {
      this.#handler.relayed(frame.sender, frame.bytes);
    } else if (frame.kind === "removals") {
      this.backlog.removals.note(frame.removals);
    } else if (frame.kind === "evict") {
      this.#handler.evict(link, frame);
    } else if (frame.kind === "vacate" || frame.kind === "locate" || frame.kind === "grant") {
      this.#handler.keyFrame(link, frame);
    } else if (frame.kind === "connection_error") {
      this.#handler.connectionError(frame.error);
    } else if (frame.kind === "status") {
      this.#handler.status(link, frame);
    } else if (frame.kind === "welcome") {
      link.name = frame.body.name;
      // Take the ping settings only from the node that started this process, if it is known. Another node may still be
      // starting, and may not have adopted the application's settings yet.
      if ((this.#ownNodeName ?? link.name) === link.name) this.absences.configure(frame.body.settings);
      if (frame.body.settings.carries && !link.isCarried && !this.home) link.startCarrying();
      this.#fanout = new Fanout(this.links);
      this.#handler.welcome(link, frame.body.settings);
    } else if (frame.kind === "cluster") {
      if (frame.body.limits) {
        this.#ownNodeName = link.name;
        link.allowSilence(frame.body.limits.silence_ms);
        this.backlog.limitTo(frame.body.limits.backlog_bytes);
      }
      this.#listed(link, view, frame.body);
    }
  }

  /**
   * Applies the node list of a CLUSTER frame ahead of the queued frames. The frame's worker list is applied later,
   * because it must stay in order with those workers' messages.
   */
  readonly #ahead = (link: Link, nodes: Member[]): void => {
    const view = this.#views.get(link);
    if (!view || view.settle) return;
    this.#setMembers(view, (view.ahead = nodes));
    this.#discovery.discover();
  };

  #setMembers(view: View, members: Member[]): void {
    view.members = members;
    this.#discovery.listed(view);
    for (const { node } of members) this.backlog.listed(node);
  }

  #listed(link: Link, view: View, { nodes, workers, own, draining, guarded }: Listing): void {
    if (view.ahead === nodes) view.ahead = undefined;
    Object.assign(view, { workers, own });
    this.#setMembers(view, view.ahead ?? nodes);
    this.absences.listed(view.node, link, workers, own);
    link.draining = draining;
    link.isToOwnNode = own.includes(this.#handler.hello().id);
    const share = link.isToOwnNode ? this.#shareIfHeld : this.#shareRemoval;
    link.shareRemoval = nodes.length > 1 ? share : undefined;
    this.#guarded ||= guarded;
    this.#lastWorkers = [...this.workers];
    view.settle?.();
    view.settle = undefined;
    this.#handler.workersChanged();
    this.#discovery.discover();
  }

  /**
   * Keeps other workers' events from overtaking a join, leave or disconnect of socket `id`, by sending a bulk leave of
   * no rooms. That changes nothing, but the nodes announce every bulk leave to all workers, and apply those workers'
   * later events only after it.
   */
  readonly #shareRemoval = (namespace: string, id: string): void =>
    this.sendPark(frames.bulkLeave({ namespace, rooms: [id], except: [] }, LOCAL, []));

  /**
   * Keeps other workers' events from overtaking a socket's join, leave or disconnect on the node that started this
   * process. That is needed only shortly after this worker has emitted an event that the nodes store, because storing
   * it can delay the change.
   */
  readonly #shareIfHeld = (namespace: string, id: string): void => {
    if (tickCount() - this.#publishedAt < HELD_TICKS) this.#shareRemoval(namespace, id);
  };

  readonly #closed = (link: Link, reason: StarlingError): void => {
    const { node, members, settle } = this.#views.get(link)!;
    this.#views.delete(link);
    this.#fanout = new Fanout(this.#views.keys());
    this.interruptions.unlinked(node, link);
    this.absences.unlinked(node, link, link.mayBeRunning);
    this.positions.lost(node, this.links);
    this.backlog.unlinked(node);
    this.#discovery.unlinked(node, link.draining);
    if (members.length === 1 && (!link.responsive || reason.code === "overflow")) this.positions.lostOnlyNode();
    if (settle) settle(reason);
    else if (!link.wasReplaced && !this.#discovery.hasRetired(members.find((member) => member.node === node)))
      this.#warn(reason);
    this.#handler.closed(link);
    // A node delivers a resent EMIT only if an operation for all nodes follows it.
    if (this.positions.mark.last > this.positions.shared) this.sendPark(frames.emptyPark());
    this.#handler.workersChanged();
    if (this.#views.size === 0) for (const resolve of this.#onEmpty.splice(0)) resolve();
    this.#discovery.discover();
  };

  #warn(warning: StarlingError): void {
    if (!this.#silenced) this.#options.report(warning);
  }
}
