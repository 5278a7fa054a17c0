// The routing keys (`workers.route_by`) that this worker has. All clients with the same key go to that worker.
//
// Invariants:
// - A key is held from when a node first assigns (*claims*) it for a connection, until all connections with that key
//   have ended and the application has finished its work for them. Only then may a node admit the key's clients to
//   another worker.
// - Afterwards the key is idle. The worker still gets its clients, but gives it up at once if a node requests that.

import type { Connection } from "../engine/connection.js";
import { AFTER_END, type Ages, HANDLER_MS } from "../engine/work.js";
import type { Link } from "../link/link.js";
import type { KeyFrame } from "../wire/inbound.js";
import { frames } from "../wire/outbound.js";
import { IdleKeys } from "./idle_keys.js";

/** Middleware may load what the key stands for. */
const HOLDING: Ages = { ...AFTER_END, middleware: HANDLER_MS };
/** The namespace of a claim for an HTTP request, or for a node's search for the key's worker. */
const LOOKUP = "lookup";

interface Hold {
  readonly key: string;
  claims: number;
  /** How many of the claims are lookups. */
  lookups: number;
  /** Whether a connection has had the key until its end. */
  wasUsed: boolean;
  /** The number of the first grant. */
  number: number | undefined;
  /** The requests that get their reply when the hold ends or, if the worker may keep the key, with the grant. */
  waiting: { link: Link; request: number; mayKeep: boolean }[];
}

interface Claim {
  /** Empty if the key is that of all the connection's sockets. */
  readonly namespace: string;
  readonly hold: Hold;
}

export class Keys {
  readonly #holds = new Map<string, Hold>();
  readonly #idle = new IdleKeys();
  /** By link and `conn`, because a claim may precede its connection. */
  readonly #claims = new Map<Link, Map<number, Claim[]>>();
  /** `disconnect` handlers still read their numbers. */
  readonly #ended = new WeakMap<Connection, Claim[]>();
  /** The links whose nodes take CONTESTED and reports, each with its last report. */
  readonly #reports = new Map<Link, string>();
  #highest = 0;

  get holdsAny(): boolean {
    return this.#holds.size > 0;
  }

  /** The number of keys, held or idle. */
  get size(): number {
    return this.#holds.size + this.#idle.size;
  }

  /** The number of keys that a connection has. */
  get open(): number {
    let count = 0;
    for (const { claims, lookups } of this.#holds.values()) if (claims > lookups) count++;
    return count;
  }

  /** Adds a link whose WELCOME has `keys`. */
  addLink(link: Link): void {
    this.#reports.set(link, "");
  }

  /** Sends the numbers of keys to the nodes that lack them. */
  report(): void {
    const { open } = this;
    const keys = { open, idle: this.size - open, forgotten: this.#idle.forgotten };
    const text = JSON.stringify(keys);
    for (const [link, last] of this.#reports) {
      if (last !== text) link.send(frames.timings({ keys }));
      this.#reports.set(link, text);
    }
  }

  /** The number under which this worker has got the newest key of a connection's socket. */
  handover(connection: Connection, namespace: string): number | undefined {
    const claims = this.#ended.get(connection) ?? this.#claims.get(connection.link)?.get(connection.conn);
    return claims?.findLast((claim) => claim.namespace === "" || claim.namespace === namespace)?.hold.number;
  }

  claim(link: Link, conn: number, key: string, namespace: string): void {
    const hold = this.#holds.get(key) ?? { key, claims: 0, lookups: 0, waiting: [], ...this.#idle.take(key) };
    const ofLink = this.#claims.get(link) ?? new Map<number, Claim[]>();
    const claims = ofLink.get(conn) ?? [];
    if (!claims.some((claim) => claim.hold === hold && claim.namespace === namespace)) {
      hold.claims++;
      if (namespace === LOOKUP) hold.lookups++;
      this.#holds.set(key, hold);
      this.#claims.set(link, ofLink.set(conn, claims.concat({ namespace, hold })));
    }
    link.send(frames.claimed(conn, key, hold.number !== undefined));
  }

  /** Ends one claim of a connection that goes on. */
  unclaim(link: Link, conn: number, key: string): void {
    const claims = this.#claims.get(link)?.get(conn) ?? [];
    const index = claims.findIndex(({ hold }) => hold.key === key);
    if (index >= 0) for (const { hold } of claims.splice(index, 1)) this.#release(hold);
  }

  receive(link: Link, { kind, key, number }: KeyFrame): void {
    const hold = this.#holds.get(key);
    if (kind === "grant") {
      this.#highest = Math.max(this.#highest, number);
      if (hold) hold.number ??= number;
    } else if (hold) {
      hold.waiting.push({ link, request: number, mayKeep: kind === "locate" });
      if (kind === "locate" && hold.number === undefined && this.#reports.has(link)) link.send(frames.contested(number));
    } else if (kind === "locate" && this.#idle.has(key)) {
      link.send(frames.kept(number));
    } else {
      this.#idle.take(key);
      link.send(frames.vacated(number, this.#highest));
    }
    if (hold?.number === undefined) return;
    for (const each of hold.waiting) if (each.mayKeep) each.link.send(frames.kept(each.request));
    hold.waiting = hold.waiting.filter(({ mayKeep }) => !mayKeep);
  }

  /** Ends the claims of a connection that has ended, once its work has. */
  finish(connection: Connection): void {
    const claims = this.#take(connection.link, connection.conn);
    if (!claims) return;
    this.#ended.set(connection, claims);
    void connection.work.idle(HOLDING).then(() => this.#drop(claims));
  }

  /** Ends the claims of a `conn` that was never opened. */
  withdraw(link: Link, conn: number): void {
    this.#drop(this.#take(link, conn) ?? []);
  }

  /** Ends the claims that remain when a link has ended and its connections have been removed. */
  removeLink(link: Link): void {
    this.#reports.delete(link);
    for (const conn of this.#claims.get(link)?.keys() ?? []) this.withdraw(link, conn);
  }

  #take(link: Link, conn: number): Claim[] | undefined {
    const ofLink = this.#claims.get(link);
    const claims = ofLink?.get(conn);
    if (ofLink?.delete(conn) && ofLink.size === 0) this.#claims.delete(link);
    return claims;
  }

  #drop(claims: Claim[]): void {
    for (const { namespace, hold } of claims) {
      if (namespace === LOOKUP) hold.lookups--;
      else hold.wasUsed = true;
      this.#release(hold);
    }
  }

  #release(hold: Hold): void {
    if (--hold.claims > 0) return;
    this.#holds.delete(hold.key);
    if (hold.number !== undefined && hold.waiting.length === 0) this.#idle.add(hold.key, hold.number, hold.wasUsed);
    for (const { link, request } of hold.waiting) link.send(frames.vacated(request, this.#highest));
  }
}
