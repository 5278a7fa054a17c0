// One link to one node: the scheduling of its incoming frames, flow control and requests.
//
// Invariants: frames are sent and handled in order, except that the reply to `syncAhead` skips the queue; the frames of
// one event-loop iteration leave in one write unless they are many, change rooms or the iteration is long; `closed` is
// called once, after the last frame was handled, and never from within `send`.
//
// A "turn" is one callback of the event loop, with its `nextTick` callbacks and microtasks. It handles the frames of
// one connection only, as a stock server's read does, so an `async` handler that waits for no I/O finishes before
// another client's handler starts.
//
// The worker keeps reading while frames are queued, so that it links to a new node before that node's clients miss
// broadcasts.

import { messageOf, type Report, StarlingError } from "../errors.js";
import { clearImmediate, setImmediate, soon } from "../timers.js";
import { decodeFrame, type Member, type NodeFrame, type ResponseFrame } from "../wire/inbound.js";
import { frames } from "../wire/outbound.js";
import { Splitter } from "../wire/reader.js";
import { Carrier } from "./carrier.js";
import type { Gate } from "./gate.js";
import { Interest } from "./interest.js";
import { Output } from "./output.js";
import { TOO_OLD } from "./revision.js";
import { endBudget, hasTime } from "./time_budget.js";
import { Timings } from "./timings.js";
import type { Transport } from "./transport.js";

/** The credit that a node gets for client packets, in bytes. */
export const WINDOW = 1024 * 1024;
const LENGTH_BYTES = 4;
/** Stands for a connection of any other link on the same socket. */
const OTHER_CONN = -1;
/** The most `setImmediate` callbacks that are scheduled at once to handle the frames that are still queued. */
const TURNS_MAX = 256;
/** The most unbatched socket writes in one event-loop iteration. The limit keeps a long loop of joins batched. */
const EARLY_WRITES_MAX = 16;
/**
 * While received frames are queued, reading pauses after this many bytes. Client packets do not count, because
 * credit-based flow control limits them.
 */
const READ_AHEAD_BYTES = 4 * 1024 * 1024;

export interface LinkHandler {
  readonly gate: Gate;
  /** Returns false to get the same frame again in the next turn. */
  frame(link: Link, frame: NodeFrame): boolean;
  /** Called when a CLUSTER frame has been read, but must wait behind other frames. */
  listedAhead?(link: Link, nodes: Member[]): void;
  responsivenessChanged(link: Link): void;
  closed(link: Link, reason: StarlingError): void;
}

/** Receives the responses to one request, or the reason why the link ended. */
export type Responder = (response: ResponseFrame | StarlingError) => void;

let lastRequest = 0;

/** Request ids are unique across links, so that one encoded request can be sent on all of them. */
export function nextRequest(): number {
  return (lastRequest = (lastRequest % 0xffffffff) + 1);
}

/** The error with which a node has refused a request, if it has. */
export function failureOf(response: ResponseFrame): StarlingError | undefined {
  const error = response.kind === "reply" ? response.body.error : undefined;
  return error && new StarlingError("request_failed", `${error.message} (${error.code})`, { cause: error });
}

export class Link {
  /** The node's name, or its address until it has sent WELCOME. */
  name: string;
  /** Whether the node is shutting down. */
  draining = false;
  /** Whether this link leads to the node that has started this worker process. */
  isToOwnNode = false;
  /** Whether the node can move a connected socket to the worker of a routing key. */
  movesSockets = false;
  /**
   * Call this after a socket's join, leave or disconnect, so that no event of another worker or emitter overtakes the
   * change. Undefined if the cluster has one node.
   */
  shareRemoval: ((namespace: string, id: string) => void) | undefined;
  /** Present if sockets outlive the link without a session, so that their events must be kept for the next link. */
  sendEmit: ((frame: Buffer) => void) | undefined;
  /** Present if the link has ended and another to the same node is expected. It may never resolve. */
  successor: Promise<Link> | undefined;
  readonly interest = new Interest();
  readonly #transport: Transport;
  readonly #handler: LinkHandler;
  readonly #splitter = new Splitter();
  readonly #requests = new Map<number, Responder>();
  /** The ids of the requests to the node whose replies are handled at once, ahead of queued frames. */
  readonly #urgent = new Set<number>();
  readonly #onSilent = new Set<() => void>();
  #carrier: Carrier | undefined;
  #timings: Timings | undefined;
  #earlyWrites = 0;
  #turn = 0;
  /** The connection whose frames have been handled in this turn. */
  #turnConn: number | undefined;
  #welcomed = false;
  #wasEnded = false;
  #wasDismissed = false;
  #wasReplaced = false;
  #hasHadClients = false;
  #lastTurn: NodeJS.Immediate | undefined;
  /** The frames that were read, of which the first `#handled` are done. */
  readonly #inbox: NodeFrame[] = [];
  #handled = 0;
  /** Whether the handler is running for the frame after those. */
  #isHandling = false;
  #isHalted = false;
  #readAhead = 0;
  #consumed = 0;
  #changes = 0;
  #failure: StarlingError | undefined;
  #state: "open" | "ended" | "closed" = "open";

  constructor(transport: Transport, name: string, handler: LinkHandler, report: Report) {
    this.name = name;
    this.#transport = transport;
    this.#handler = handler;
    handler.gate.add(this);
    transport.start({
      read: (chunk) => this.#read(chunk),
      responsivenessChanged: () => this.#responsivenessChanged(),
      dropped: (count) => {
        const message = `${count} volatile events were dropped, because ${this.name} reads too slowly`;
        report(new StarlingError("volatile_dropped", message));
      },
      failed: (code, reason) => this.fail(code, reason),
      ended: () => this.#ended(),
      abandoned: () =>
        console.error(`StarlingWarning: events for ${this.name} may be lost: await starling.close() before the exit`),
    });
  }

  get isOpen(): boolean {
    return this.#state === "open";
  }

  /** Whether the link travels inside the home link. */
  get isCarried(): boolean {
    return this.#transport.isCarried;
  }

  /** Present on the home link. */
  get carrier(): Carrier | undefined {
    return this.#carrier;
  }

  /** Collects the handler and event-loop times for the node's metrics. Undefined until the node has sent WELCOME. */
  get timings(): Timings | undefined {
    return this.#timings;
  }

  /**
   * Counts the frames that have changed which sockets or users a room has. Presence queries use it to detect changes
   * that the node has not confirmed yet.
   */
  get changes(): number {
    return this.#changes;
  }

  /** Changes after all callbacks that the frames handled so far have queued with `process.nextTick`. */
  get turn(): number {
    return this.#turn;
  }

  /** False while the node is silent. The link stays open and keeps its frames, but no call waits for it. */
  get responsive(): boolean {
    return this.#transport.responsive;
  }

  /** The tick of the node's last sign of life. */
  get lastSign(): number {
    return this.#transport.lastSign;
  }

  /** After the end of the link, whether the node may still have its clients. */
  get mayBeRunning(): boolean {
    return !this.#wasEnded && (this.#wasDismissed || this.#wasReplaced || !this.responsive);
  }

  /** Whether this worker has ended the link to replace it with one that is tunnelled through this instance's node. */
  get wasReplaced(): boolean {
    return this.#wasReplaced;
  }

  get hasHadClients(): boolean {
    return this.#hasHadClients;
  }

  /** Whether the link is open, has never had a client, and has no request or frame in progress. */
  get isUnused(): boolean {
    const isIdle = this.#requests.size === 0 && this.#inbox.length === 0;
    return this.#transport.isOpen && !this.#wasEnded && !this.#hasHadClients && isIdle;
  }

  /** Whether this worker has ended the link in order, so that the node and its clients are still there. */
  get wasEnded(): boolean {
    return this.#wasEnded;
  }

  /** Calls `listener` once if the node is or falls silent. Returns the function that cancels that. */
  whenSilent(listener: () => void): () => void {
    this.#onSilent.add(listener);
    if (!this.responsive) soon(() => this.#onSilent.delete(listener) && listener());
    return () => this.#onSilent.delete(listener);
  }

  keepProcessAlive(isOn: boolean): void {
    this.#transport.keepProcessAlive(isOn);
  }

  /** Makes this the home link. */
  startCarrying(): void {
    this.#carrier = new Carrier({ transport: this.#transport, send: (frame, volatile) => this.send(frame, volatile) });
  }

  /** Waits at least this long for a silent node. */
  allowSilence(ms: number): void {
    this.#transport.allowSilence?.(ms);
  }

  startTimings(): void {
    if (this.isOpen) this.#timings = new Timings((frame) => this.send(frame));
  }

  noteChange(): void {
    this.#changes++;
  }

  /** Sends a frame that counts in `changes`. */
  sendChange(frame: Buffer): void {
    this.noteChange();
    this.send(frame);
  }

  /** The frame waits up to `holdMs` for others to share its write. */
  send(frame: Buffer, volatile = false, holdMs = 0): void {
    if (!this.isOpen) return;
    this.#transport.send(frame, volatile, holdMs);
    if (holdMs === 0) this.#schedule();
  }

  /** Passes the responses to a request to `responder` until `forget` is called. */
  expect(request: number, responder: Responder): void {
    if (this.#state === "closed") soon(() => responder(this.#reason()));
    else this.#requests.set(request, responder);
  }

  forget(request: number): void {
    this.#requests.delete(request);
  }

  /** Sends a request that has one response. Resolves to an error if the node refuses it, is silent or is gone. */
  request(frame: Buffer, request: number): Promise<ResponseFrame | StarlingError> {
    return new Promise((resolve) => {
      const settle: Responder = (response) => {
        cancel();
        this.forget(request);
        resolve(response instanceof StarlingError ? response : (failureOf(response) ?? response));
      };
      const cancel = this.whenSilent(() =>
        settle(new StarlingError("node_unreachable", `${this.name} does not respond`)),
      );
      this.expect(request, settle);
      this.send(frame);
    });
  }

  /** Resolves when the node has applied all earlier frames, is silent or is gone. */
  async sync(): Promise<void> {
    if (!this.responsive) return;
    const request = nextRequest();
    await this.request(frames.sync(request), request);
  }

  /**
   * Resolves when the node has applied all earlier frames, is silent or is gone. Unlike `sync`, it does not wait until
   * the worker has handled the frames that it has already received from that node.
   */
  async syncAhead(): Promise<void> {
    if (!this.responsive) return;
    const request = nextRequest();
    this.#urgent.add(request);
    await this.request(frames.sync(request), request);
    this.#urgent.delete(request);
  }

  /** As `sync`, for the frames that concern one connection. The gate holds back the nodes' frames meanwhile. */
  syncConnection(conn: number): Promise<void> {
    if (!this.responsive || this.#state !== "open") return Promise.resolve();
    const request = nextRequest();
    this.send(frames.syncConnection(request, conn));
    return this.#handler.gate.wait(this, conn, request);
  }

  /**
   * Requests the node's confirmation of a join or a leave early, so that the change and the request share one write.
   * Does nothing unless the connection's handler has just awaited its previous join or leave, and so will probably
   * await this one too.
   */
  syncIfContinued(conn: number): Promise<void> | undefined {
    return this.#handler.gate.takeContinued(this, conn) ? this.syncConnection(conn) : undefined;
  }

  /** Writes the frames now, before the application can notify another process. */
  writeEarly(): void {
    if (this.#earlyWrites++ < EARLY_WRITES_MAX) this.#transport.flush();
  }

  flush(): void {
    this.#transport.flush();
  }

  /** Passes no more frames to the handler, because the process is exiting. */
  halt(): void {
    this.#isHalted = true;
    this.#inbox.splice(0, this.#handled + Number(this.#isHandling));
    this.#handled = 0;
    this.#isHandling = false;
  }

  /** After `halt`, returns the frames that have arrived. It needs no event loop. */
  takeFrames(): NodeFrame[] {
    this.#transport.readNow?.();
    return this.#inbox.splice(0);
  }

  /** Goes on with the frames that the gate has held. */
  proceed(): void {
    if (this.#inbox.length > 0) this.#schedule(1);
  }

  /** Whether the node has HTTP requests open at this worker, which it reports only after STOP. */
  async hasPages(): Promise<boolean> {
    const request = nextRequest();
    const response = await this.request(frames.sync(request), request);
    return "kind" in response && response.kind === "reply" && Boolean(response.body.pages);
  }

  /** Ends the link after the frames that were sent. */
  end(): void {
    this.#wasEnded = true;
    this.#transport.end();
    this.whenSilent(() => this.#transport.destroy());
  }

  /** Ends the link at once, because one that is tunnelled through this instance's node is ready to replace it. */
  endForReplacement(): void {
    this.#wasReplaced = true;
    this.fail("link_lost", "a link over QUIC replaces it");
  }

  /** Ends the link at once. The first reason is the one that is reported. */
  fail(code: StarlingError["code"], reason: string): void {
    this.#failure ??= new StarlingError(code, `the link to ${this.name} ended: ${reason}`);
    this.#transport.destroy();
  }

  /** Makes sure that the output is flushed, after `turns` more turns for the frames that wait. */
  #schedule(turns = 0): void {
    if (this.#lastTurn && turns === 0) return;
    clearImmediate(this.#lastTurn);
    // Queue all callbacks at once, so that they run in one event-loop iteration. Node.js still runs the `nextTick`
    // callbacks and microtasks between any two of them.
    for (let turn = 0; turn < turns; turn++) setImmediate(this.#nextTurn);
    this.#lastTurn = setImmediate(this.#endIteration);
  }

  readonly #nextTurn = (): void => {
    this.#endTurn();
    Output.beginIteration();
    Output.writeDue();
    if (hasTime()) this.#receive();
  };

  #endTurn(): void {
    this.#turn++;
    this.#turnConn = undefined;
  }

  readonly #endIteration = (): void => {
    this.#lastTurn = undefined;
    this.#earlyWrites = 0;
    this.#endTurn();
    this.#transport.endIteration();
    const waiting = this.#inbox.length - this.#handled;
    const isHeld = waiting > 0 && this.#handler.gate.holds(this, this.#inbox[this.#handled]!);
    endBudget(waiting > 0 && !isHeld);
    // The reply that opens the gate must be read, so the inbox may never become empty.
    this.#transport.setPaused(this, this.#readAhead > READ_AHEAD_BYTES && !isHeld);
    if (this.#handled > waiting) this.#handled -= this.#inbox.splice(0, this.#handled).length;
    if (isHeld) return;
    if (waiting > 0) {
      this.#schedule(Math.min(waiting, TURNS_MAX));
    } else if (this.#state === "ended") {
      this.#close();
    }
  };

  #read(chunk: Buffer): void {
    Output.beginIteration();
    const wasEmpty = this.#inbox.length === 0;
    if (this.isCarried) this.#turnConn = OTHER_CONN;
    let [turns, conn] = [0, this.#turnConn];
    this.#splitter.push(chunk);
    this.#readAhead += chunk.length;
    for (let frame; (frame = this.#decode());) {
      if (frame.kind === "reply" && this.#handler.gate.takeReply(frame.request)) continue;
      if ("carried" in frame) this.#carrier?.receive(frame);
      else if (frame.kind === "reply" && this.#urgent.has(frame.request)) this.#handle(frame);
      else this.#inbox.push(frame);
      if (frame.kind === "cluster" && !wasEmpty) this.#handler.listedAhead?.(this, frame.body.nodes);
      if (frame.kind === "data" || frame.kind === "enter") this.#readAhead -= frame.size + LENGTH_BYTES;
      if (!("conn" in frame)) continue;
      if (conn !== undefined && conn !== frame.conn) turns++;
      conn = frame.conn;
    }
    this.#schedule(turns);
    if (wasEmpty) this.#receive();
  }

  /** Handles frames up to the first one that must wait for the next turn. */
  #receive(): void {
    if (this.#isHalted) return;
    for (let frame; (frame = this.#inbox[this.#handled]); this.#handled++) {
      if (this.#handler.gate.holds(this, frame)) break;
      if ("conn" in frame && (this.#turnConn ??= frame.conn) !== frame.conn) break;
      this.#isHandling = true;
      const isDone = this.#handle(frame);
      this.#isHandling = false;
      if (!isDone) break;
      if (frame.kind === "data" || frame.kind === "enter") this.#consumed += frame.size;
    }
    if (this.#handled === this.#inbox.length) this.#handled = this.#inbox.length = this.#readAhead = 0;
    if (this.#consumed >= WINDOW / 4) {
      this.send(frames.credit(this.#consumed));
      this.#consumed = 0;
    }
  }

  #decode(): NodeFrame | undefined {
    if (this.#failure?.code === "protocol_error" || this.#failure?.code === "link_refused") return undefined;
    try {
      const reader = this.#splitter.next();
      const frame = reader && decodeFrame(reader);
      if (frame?.kind !== "welcome" || frame.body.settings.values) return frame;
      this.fail("link_refused", TOO_OLD);
    } catch (error) {
      this.fail("protocol_error", messageOf(error));
    }
    return undefined;
  }

  #handle(frame: NodeFrame): boolean {
    this.#welcomed ||= frame.kind === "welcome";
    this.#wasDismissed ||= frame.kind === "error";
    this.#hasHadClients ||= frame.kind === "open";
    try {
      if (frame.kind === "welcome") this.#transport.expectPings?.(frame.body.settings.ping_ms);
      if ("request" in frame) this.#requests.get(frame.request)?.(frame);
      else if (frame.kind === "error") this.fail(this.#welcomed ? "link_lost" : "link_refused", frame.message);
      else if (frame.kind === "interest") this.interest.update(frame.added, frame.removed);
      else if (frame.kind === "probe") this.send(frames.timings({ probed: true }));
      else if (frame.kind !== "ping") return this.#handler.frame(this, frame);
    } catch (error) {
      rethrow(error);
    }
    return true;
  }

  #responsivenessChanged(): void {
    this.#handler.responsivenessChanged(this);
    this.#carrier?.homeResponsivenessChanged();
    if (!this.responsive) for (const listener of [...this.#onSilent]) if (this.#onSilent.delete(listener)) listener();
  }

  #ended(): void {
    this.#timings?.stop();
    this.#state = "ended";
    this.#handler.gate.abandon(this);
    this.#carrier?.homeEnded();
    this.#schedule();
  }

  #reason(): StarlingError {
    return (this.#failure ??= new StarlingError("link_lost", `the link to ${this.name} ended: the node closed it`));
  }

  #close(): void {
    this.#state = "closed";
    this.#handler.gate.remove(this);
    this.#handler.closed(this, this.#reason());
    for (const responder of this.#requests.values()) responder(this.#reason());
    this.#requests.clear();
  }
}

/**
 * Makes an exception from an application's handler an uncaught one, as on a stock server, without losing other frames.
 */
export function rethrow(error: unknown): void {
  process.nextTick(() => {
    throw error;
  });
}
