// Ends the connections that a node has closed, after the work that must precede their `disconnect`.
//
// An event that is still in the middleware of `socket.use` would never reach its handler, and a session would lack the
// rooms and the `data` that a running handler is about to give it.

import { type Connection, connectionOf } from "../engine/connection.js";
import type { Engine } from "../engine/engine.js";
import type { Ages } from "../engine/work.js";
import { type Link, rethrow } from "../link/link.js";
import type { Eviction } from "../wire/inbound.js";
import { frames } from "../wire/outbound.js";
import type { Sessions } from "./sessions.js";

/** Shorter than a node waits for the last state of a session whose client has returned. */
const DELAY_MS = 1500;
const EVENTS: Ages = { delivery: DELAY_MS };
const HANDLERS: Ages = { delivery: DELAY_MS, handler: DELAY_MS, ack: DELAY_MS };

export class Endings {
  readonly #engine: Engine;
  readonly #sessions: Sessions;
  readonly #recover: boolean;
  readonly #delayed = new WeakMap<Connection, Promise<void>>();
  #shutsDown = false;

  constructor(engine: Engine, sessions: Sessions, recover: boolean) {
    this.#engine = engine;
    this.#sessions = sessions;
    this.#recover = recover;
  }

  /** Gives the connections that end from now on the reason that `io.close()` gives them on a stock server. */
  shutDown(): void {
    this.#shutsDown = true;
  }

  closed(connection: Connection, nodeReason: string): void {
    const [{ sockets }, reason] = [connection, this.#shutsDown ? "server shutting down" : nodeReason];
    // A socket in middleware has no claim yet, and must be dropped before its client can return.
    const hasSession = this.#recover && sockets.every((socket) => this.#sessions.held.claimOf(socket) !== undefined);
    const ages = hasSession ? HANDLERS : this.#engine.stopping ? EVENTS : undefined;
    if (!ages || connection.readyState !== "open" || !connection.work.has(ages))
      return this.#engine.remove(connection, reason);
    connection.readyState = "closing";
    const ended = connection.work.idle(ages, DELAY_MS).then(() => this.#engine.remove(connection, reason));
    this.#delayed.set(connection, ended.catch(rethrow));
  }

  /** Ends the socket of a client that has connected again, and replies after the session's last state. */
  evict(link: Link, { number, id, claim }: Eviction): void {
    const socket = this.#sessions.held.outdated(id, claim);
    const delayed = socket && this.#delayed.get(connectionOf(socket));
    const reply = () => link.send(frames.evicted(number));
    if (delayed) return void delayed.then(reply);
    if (socket) this.#sessions.evict(socket);
    reply();
  }
}
