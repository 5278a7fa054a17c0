// Replaces the Engine.IO server: `io.engine`. It owns the connections of all links.

import { EventEmitter } from "node:events";
import type { IncomingMessage } from "node:http";
import type { ServerOptions } from "socket.io";
import type { Middleware } from "../hosts/socket_io.js";
import { type Link, rethrow } from "../link/link.js";
import { takeRandom } from "../random.js";
import type { Scopes } from "../scopes.js";
import { soon } from "../timers.js";
import type { ConnectionError, Handshake } from "../wire/inbound.js";
import { type Findings, frames } from "../wire/outbound.js";
import { hasHeader } from "../wire/packet.js";
import { Connection } from "./connection.js";
import { findingsOf, UNGUARDED } from "./findings.js";
import { acceptsUnseen, decide, forNode, hasGuards, rulesFor, type Verdict } from "./handshake.js";
import { RequestHead } from "./request.js";
import { AFTER_END } from "./work.js";

/** The status for which a node closes the connection without a response. */
const NO_RESPONSE = 444;

const randomId = () => takeRandom(15).toString("base64url");

export interface EngineEvents {
  /** Takes the place of the event `connection` for a trial, which the application's listeners do not get. */
  trial(connection: Connection): void;
  /** A connection has ended, and its `disconnect` handlers have been called. */
  removed(connection: Connection): void;
  closed(): void;
}

/** The checks that surround those of the engine. */
export interface Guards {
  /** The address of the request's socket. */
  peerOf(handshake: Handshake): string;
  /** Whether the HTTP server has application code, such as middleware, through which `run` passes a handshake. */
  hasGuards(): boolean;
  /**
   * Decides a handshake as the application's HTTP server would. Returns undefined if that server adds no check, so that
   * Engine.IO's own checks decide.
   */
  run(connection: Connection, handshake: Handshake): Verdict | Promise<Verdict> | undefined;
  review(verdict: Verdict, handshake: Handshake): Verdict;
}

export class Engine extends EventEmitter {
  readonly clients: Record<string, Connection> = Object.create(null) as Record<string, Connection>;
  clientsCount = 0;
  readonly middlewares: Middleware[] = [];
  readonly #connections = new Map<Link, Map<number, Connection>>();
  /** Whether the worker has sent STOP, so that a node may close any connection at any time. */
  stopping = false;
  /** The connections that have ended while the application still works for them. */
  readonly #finishing = new Set<Connection>();
  readonly #scopes: Scopes;
  readonly #events: EngineEvents;
  /** The handshakes that wait for `start`. */
  #held: (() => void)[] | undefined = [];
  #guards: Guards | undefined;
  #replacesDisconnect = (): boolean => false;

  constructor(
    readonly opts: Partial<ServerOptions>,
    scopes: Scopes,
    events: EngineEvents,
  ) {
    super();
    this.#scopes = scopes;
    this.#events = events;
  }

  guard(guards: Guards): void {
    this.#guards = guards;
  }

  /** Makes later connections close their transport in place of a DISCONNECT packet while `condition` holds. */
  replaceDisconnects(condition: () => boolean): void {
    this.#replacesDisconnect = condition;
  }

  use(middleware: Middleware): void {
    this.middlewares.push(middleware);
  }

  /** The id of `socket.conn`. The client's Engine.IO session id is a different one, which never leaves the node. */
  generateId: (request: IncomingMessage) => string | Promise<string> = randomId;

  upgrades(transport: string): string[] {
    return transport === "polling" ? ["websocket"] : [];
  }

  get started(): boolean {
    return !this.#held;
  }

  /** Whether the application still works for a connection that has ended. */
  get hasWork(): boolean {
    return this.#finishing.size > 0;
  }

  /** Begins to decide about handshakes. */
  start(): void {
    for (const resume of this.#held ?? []) resume();
    this.#held = undefined;
  }

  /** Called by `io.close()`. */
  close(): this {
    this.closeAll();
    this.#events.closed();
    return this;
  }

  closeAll(): void {
    for (const link of this.#connections.keys()) {
      for (const connection of this.#connections.get(link)!.values()) connection.close();
      this.removeAll(link, "forced close");
    }
  }

  find(link: Link, conn: number): Connection | undefined {
    return this.#connections.get(link)?.get(conn);
  }

  open(link: Link, conn: number, handshake: Handshake): void {
    handshake.peer = this.#guards?.peerOf(handshake);
    const connection = new Connection(link, conn, handshake, this.#scopes.create(), this.#replacesDisconnect);
    const ofLink = this.#connections.get(link) ?? new Map<number, Connection>();
    this.#connections.set(link, ofLink.set(conn, connection));
    const fail = (error: unknown) => {
      if (connection.readyState === "opening") {
        link.send(frames.refuse(conn, 500, [], ""));
        this.remove(connection, "forced close");
      }
      rethrow(error);
    };
    connection.inScope(() => void this.#handshake(connection, handshake).catch(fail));
  }

  reportRefusal({ handshake, ...error }: ConnectionError): void {
    const req = new RequestHead({ ...handshake, peer: this.#guards?.peerOf(handshake) }).toRequest();
    this.#scopes.create().runInAsyncScope(() => soon(() => this.emit("connection_error", { req, ...error })));
  }

  remove(connection: Connection, reason: string): void {
    const ofLink = this.#connections.get(connection.link);
    if (!ofLink?.delete(connection.conn)) return;
    if (ofLink.size === 0) this.#connections.delete(connection.link);
    if (connection.readyState !== "opening" && !connection.isTrial) {
      delete this.clients[connection.id];
      this.clientsCount--;
    }
    try {
      connection.closed(reason);
    } finally {
      this.awaitWork(connection);
      this.#events.removed(connection);
    }
  }

  /** Makes the work for a connection that has ended count in `hasWork`. */
  awaitWork(connection: Connection): void {
    if (this.#finishing.has(connection) || !connection.work.has(AFTER_END)) return;
    this.#finishing.add(connection);
    void connection.work.idle(AFTER_END).then(() => this.#finishing.delete(connection));
  }

  removeAll(link: Link, reason: string): void {
    for (const connection of this.#connections.get(link)?.values() ?? []) {
      try {
        this.remove(connection, reason);
      } catch (error) {
        rethrow(error);
      }
    }
  }

  /** The connections on one link. */
  of(link: Link): Connection[] {
    return [...(this.#connections.get(link)?.values() ?? [])];
  }

  has(link: Link): boolean {
    return this.#connections.has(link);
  }

  #decide(connection: Connection): Verdict | Promise<Verdict> {
    const isUnseen = this.generateId === randomId && acceptsUnseen(this, connection.transport.name);
    if (isUnseen) return { accepted: true, id: randomId(), headers: [] };
    return decide(rulesFor(this, connection), connection.request);
  }

  #findings(connection: Connection, hasServerGuards: boolean): Findings {
    const isGuarded = hasServerGuards || this.generateId !== randomId || hasGuards(this);
    return isGuarded ? findingsOf(connection.request, Boolean(this.opts.allowRequest)) : UNGUARDED;
  }

  async #handshake(connection: Connection, handshake: Handshake): Promise<void> {
    const { link, conn } = connection;
    if (this.#held) await new Promise<void>((resume) => this.#held!.push(resume));
    if (connection.readyState !== "opening") return;
    const isCompared = handshake.compare && !handshake.resumed;
    // Check for the application's own request listeners before the handshake runs, because one may remove itself then.
    const hasServerGuards = Boolean(isCompared && this.#guards?.hasGuards());
    const pending = this.#guards?.run(connection, handshake) ?? this.#decide(connection);
    const decided = "accepted" in pending ? pending : await pending;
    if (connection.readyState !== "opening") return;
    const verdict = this.#guards?.review(decided, handshake) ?? decided;
    const headers = forNode(verdict.headers, handshake.cors);
    if (!verdict.accepted) {
      if (verdict.closes && handshake.own_options) link.send(frames.refuse(conn, NO_RESPONSE, [], ""));
      else link.send(frames.refuse(conn, verdict.status, headers, verdict.body));
      return this.remove(connection, "forced close");
    }
    link.send(frames.accept(conn, headers, isCompared ? this.#findings(connection, hasServerGuards) : undefined));
    connection.id = verdict.id;
    connection.readyState = "open";
    if (connection.isTrial) return this.#events.trial(connection);
    this.clients[connection.id] = connection;
    this.clientsCount++;
    const first: unknown = this.opts.initialPacket;
    if (handshake.own_options && !handshake.resumed && typeof first === "string" && hasHeader(first)) {
      // The node drops packets until it has opened the session, which the client's first packet proves.
      connection.once("data", () => connection.write(first));
    }
    this.emit("connection", connection);
  }
}
