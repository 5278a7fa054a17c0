// Gives up a connection, so that its node can move it to another worker.

import type { Connection } from "../engine/connection.js";
import type { Engine } from "../engine/engine.js";
import { BEFORE_MOVE, HANDLER_MS } from "../engine/work.js";
import { awaitsClientAcks } from "../hosts/socket_io.js";
import { rethrow } from "../link/link.js";
import { nextTurn, performance } from "../timers.js";
import { until } from "../wait.js";
import type { Release } from "../wire/inbound.js";
import { frames } from "../wire/outbound.js";
import { Departures } from "./departures.js";
import { forwardCalls } from "./forwarding.js";
import type { Sessions } from "./sessions.js";

/** How long a move waits for acks that the client owes, if no handler waits for them. */
const CLIENT_ACKS_MS = 1000;
/** How long it waits for `disconnect` handlers. The node holds the client's input meanwhile. */
export const DISCONNECT_HANDLERS_MS = 5000;

export class Releaser {
  readonly departures: Departures;
  readonly #engine: Engine;
  readonly #sessions: Sessions;
  readonly #flush: () => Promise<void>;
  /** One flush serves all connections that are released in the same turn. */
  #sharedFlush: Promise<void> | undefined;

  /** `flush` resolves when this worker's operations have taken effect on all nodes. */
  constructor(engine: Engine, sessions: Sessions, flush: () => Promise<void>) {
    this.departures = new Departures(engine);
    this.#engine = engine;
    this.#sessions = sessions;
    this.#flush = flush;
  }

  /** Waits for the connection's handlers. If they take longer than `timeout`, an optional move is declined. */
  async release(connection: Connection, { timeout, optional, forKey }: Release): Promise<void> {
    const { saver, held } = this.#sessions;
    const { link, conn, work } = connection;
    const acksUntil = performance.now() + CLIENT_ACKS_MS;
    const awaitsAcks = () => performance.now() <= acksUntil && connection.sockets.some(awaitsClientAcks);
    const isIdle = () => !work.has(BEFORE_MOVE) && !awaitsAcks();
    const finished = await until(() => connection.readyState !== "open" || isIdle(), timeout);
    if (connection.readyState !== "open") return;
    const canMove = () => finished && connection.sockets.every((socket) => saver.encode(socket) !== "");
    if (optional && !canMove()) return link.send(frames.released(conn, true));
    const release = work.begin("release");
    this.departures.add(connection, !forKey, (socket) => held.deferPark(socket, () => saver.encode(socket)));
    if (forKey) this.#leaveForKey(connection);
    else this.abandon(connection);
    // Otherwise what they store could overwrite what the next worker's `connection` handlers store.
    await work.idle({ handler: HANDLER_MS }, DISCONNECT_HANDLERS_MS);
    // Otherwise the next worker's broadcasts for this client could overtake this one's.
    await (this.#sharedFlush ??= nextTurn().then(() => {
      this.#sharedFlush = undefined;
      return this.#flush();
    }));
    link.send(frames.released(conn, false));
    work.end(release);
  }

  /** Saves the connection's sockets and calls their `disconnect` handlers. */
  abandon(connection: Connection): void {
    const connected = connection.sockets.filter((socket) => socket.connected);
    for (const socket of connected) this.#sessions.saver.save(socket);
    connection.released = "resume";
    this.#remove(connection, "server shutting down");
    for (const socket of connected) forwardCalls(socket);
  }

  /**
   * For this worker's application, the sockets end as if their client had left. Its later calls must not reach their
   * successors: a timer that waits for the join, for example, is cleared only in the next worker.
   */
  #leaveForKey(connection: Connection): void {
    for (const socket of connection.sockets) if (socket.connected) this.#sessions.saveForKey(socket);
    connection.link.send(frames.departed(connection.conn));
    connection.released = "key";
    this.#remove(connection, "transport close");
  }

  #remove(connection: Connection, reason: string): void {
    try {
      this.#engine.remove(connection, reason);
    } catch (error) {
      rethrow(error);
    }
  }
}
