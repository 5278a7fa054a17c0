// Gives up a connection, so that its node can move it to another worker.

import { setImmediate as nextTurn } from "node:timers/promises";
import type { Socket } from "socket.io";
import type { Connection } from "../engine/connection.js";
import type { Engine } from "../engine/engine.js";
import { socketInternals } from "../internals.js";
import { rethrow } from "../link/link.js";
import { until } from "../wait.js";
import { frames } from "../wire/outbound.js";
import { workOf } from "./hooks.js";
import type { Saver } from "./saver.js";

/** How long a move waits for acks that the client owes, if no handler waits for them. */
const CLIENT_ACKS_MS = 1000;

export class Releaser {
  readonly #engine: Engine;
  readonly #saver: Saver;
  readonly #flush: () => Promise<void>;
  /** One flush serves all connections that are released in the same turn. */
  #sharedFlush: Promise<void> | undefined;

  /** `flush` resolves when this worker's operations have taken effect on all nodes. */
  constructor(engine: Engine, saver: Saver, flush: () => Promise<void>) {
    this.#engine = engine;
    this.#saver = saver;
    this.#flush = flush;
  }

  /** Waits for the connection's handlers. If they take longer than `timeout`, an optional move is declined. */
  async release(connection: Connection, timeout: number, optional: boolean): Promise<void> {
    const { link, conn } = connection;
    const acksUntil = performance.now() + CLIENT_ACKS_MS;
    const isIdle = () =>
      connection.sockets.every(
        (socket) => !workOf(socket)?.busy && (socketInternals(socket).acks.size === 0 || performance.now() > acksUntil),
      );
    const finished = await until(() => connection.readyState !== "open" || isIdle(), timeout);
    if (connection.readyState !== "open") return;
    const canMove = () => finished && connection.sockets.every((socket) => this.#saver.encode(socket) !== "");
    if (optional && !canMove()) return link.send(frames.released(conn, true));
    this.abandon(connection);
    // Otherwise the next worker's broadcasts for this client could overtake this one's.
    await (this.#sharedFlush ??= nextTurn().then(() => {
      this.#sharedFlush = undefined;
      return this.#flush();
    }));
    link.send(frames.released(conn, false));
  }

  /** Saves the connection's sockets and runs their `disconnect` handlers. */
  abandon(connection: Connection): void {
    const connected = connection.sockets.filter((socket) => socket.connected);
    for (const socket of connected) this.#saver.save(socket);
    connection.released = true;
    try {
      this.#engine.remove(connection, "server shutting down");
    } catch (error) {
      rethrow(error);
    }
    for (const socket of connected) Object.assign(socket, FORWARDED);
  }
}

/** Code that still refers to a released socket, such as a result of `fetchSockets`, then acts on its successor. */
const FORWARDED: Pick<Socket, "join" | "leave" | "disconnect"> & ThisType<Socket> = {
  join(rooms) {
    this.nsp.in(this.id).socketsJoin(rooms);
  },
  leave(room) {
    this.nsp.in(this.id).socketsLeave(room);
  },
  disconnect(close) {
    this.nsp.in(this.id).disconnectSockets(close);
    return this;
  },
};
