// Announces the joins that get a replay, and reports when the handlers that could still undo them have finished.

import { rethrow } from "../link/link.js";
import { performance, setImmediate } from "../timers.js";
import { frames } from "../wire/outbound.js";
import type { Connection } from "./connection.js";
import { type Ages, HANDLER_MS } from "./work.js";

/** An open ack is the only sign of a handler that uses callbacks, but the application may never send it. */
const BEFORE_REPLAY: Ages = { handler: HANDLER_MS, delivery: HANDLER_MS, ack: 2000 };

/** The connections that await SETTLED, each with whether it has had a join since its wait began. */
const unsettled = new Map<Connection, boolean>();

/** Must precede the frame that makes the socket a member. An undefined room stands for the namespace. */
export function announceJoin(connection: Connection, namespace: string, room: string | undefined): void {
  connection.link.send(frames.awaitReplay(connection.conn, namespace, room ?? ""));
  if (!unsettled.has(connection)) settle(connection).catch(rethrow);
  unsettled.set(connection, true);
}

async function settle(connection: Connection): Promise<void> {
  do {
    // The handler that has joined counts as work only when it has returned its promise.
    await new Promise<void>((resolve) => setImmediate(resolve));
    unsettled.set(connection, false);
    await connection.work.idle(BEFORE_REPLAY, HANDLER_MS, performance.now());
  } while (unsettled.get(connection));
  unsettled.delete(connection);
  connection.link.send(frames.settled(connection.conn));
}
