// The routing keys (`workers.route_by`) that this worker holds. All clients with the same key go to its holder.
//
// Invariant: a key is held from when a node first assigns (*claims*) it for a connection, until all connections with
// that key have ended and the application has finished its work for them. Only then may a node admit the key's clients
// to another worker.
//
// An old worker that still serves its clients after a deploy holds a key for `KEEP_MS` longer, so that the key's only
// client can reconnect to the same worker. It releases the key earlier if a node requests that.

import type { Connection } from "../engine/connection.js";
import { AFTER_END, type Ages, HANDLER_MS } from "../engine/work.js";
import type { Link } from "../link/link.js";
import { onTick } from "../link/ticks.js";
import { performance } from "../timers.js";
import type { KeyFrame } from "../wire/inbound.js";
import { frames } from "../wire/outbound.js";

/** Middleware may load what the key stands for. */
const HOLDING: Ages = { ...AFTER_END, middleware: HANDLER_MS };
const KEEP_MS = 10_000;

interface Hold {
  readonly key: string;
  claims: number;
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
  /** By link and `conn`, because a claim may precede its connection. */
  readonly #claims = new Map<Link, Map<number, Claim[]>>();
  /** `disconnect` handlers still read their numbers. */
  readonly #ended = new WeakMap<Connection, Claim[]>();
  /** The routing keys that this worker still holds without a connection, each with its expiry time, earliest first. */
  readonly #unclaimed = new Map<Hold, number>();
  #stopKeeping: (() => void) | undefined;
  #highest = 0;

  get holdsAny(): boolean {
    return this.#holds.size > 0;
  }

  get count(): number {
    return this.#holds.size;
  }

  /** Sets whether this worker keeps a routing key for a while after the key's last connection has ended. */
  keep(isOn: boolean): void {
    this.#stopKeeping?.();
    this.#stopKeeping = isOn ? onTick(() => this.#expire(performance.now())) : undefined;
    if (!isOn) this.#expire(Infinity);
  }

  /** The number under which this worker has got the key of a connection's socket. */
  handover(connection: Connection, namespace: string): number | undefined {
    const claims = this.#ended.get(connection) ?? this.#claims.get(connection.link)?.get(connection.conn);
    return claims?.find((claim) => claim.namespace === "" || claim.namespace === namespace)?.hold.number;
  }

  claim(link: Link, conn: number, key: string, namespace: string): void {
    const hold = this.#holds.get(key) ?? { key, claims: 0, number: undefined, waiting: [] };
    const ofLink = this.#claims.get(link) ?? new Map<number, Claim[]>();
    const claims = ofLink.get(conn) ?? [];
    if (!claims.some((claim) => claim.hold === hold && claim.namespace === namespace)) {
      hold.claims++;
      this.#unclaimed.delete(hold);
      this.#holds.set(key, hold);
      this.#claims.set(link, ofLink.set(conn, claims.concat({ namespace, hold })));
    }
    link.send(frames.claimed(conn, key, hold.number !== undefined));
  }

  receive(link: Link, frame: KeyFrame): void {
    const hold = this.#holds.get(frame.key);
    if (frame.kind === "grant") {
      this.#highest = Math.max(this.#highest, frame.number);
      if (hold) hold.number ??= frame.number;
    } else if (hold) {
      hold.waiting.push({ link, request: frame.number, mayKeep: frame.kind === "locate" });
    } else {
      link.send(frames.vacated(frame.number, this.#highest));
    }
    if (hold?.number === undefined) return;
    if (frame.kind === "vacate" && hold.claims === 0) return this.#end(hold);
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
  withdrawAll(link: Link): void {
    for (const conn of this.#claims.get(link)?.keys() ?? []) this.withdraw(link, conn);
  }

  #take(link: Link, conn: number): Claim[] | undefined {
    const ofLink = this.#claims.get(link);
    const claims = ofLink?.get(conn);
    if (ofLink?.delete(conn) && ofLink.size === 0) this.#claims.delete(link);
    return claims;
  }

  #drop(claims: Claim[]): void {
    for (const { hold } of claims) {
      if (--hold.claims > 0) continue;
      const isKept = this.#stopKeeping && hold.number !== undefined && hold.waiting.length === 0;
      if (isKept) this.#unclaimed.set(hold, performance.now() + KEEP_MS);
      else this.#end(hold);
    }
  }

  #expire(now: number): void {
    for (const [hold, end] of this.#unclaimed) {
      if (end > now) return;
      this.#end(hold);
    }
  }

  #end(hold: Hold): void {
    this.#holds.delete(hold.key);
    this.#unclaimed.delete(hold);
    for (const { link, request } of hold.waiting) link.send(frames.vacated(request, this.#highest));
  }
}
