// Announces the joins that get a replay, and reports when the handlers that could still undo them have finished.

import { rethrow } from "../link/link.js";
import { performance, setImmediate, setTimeout } from "../timers.js";
import { frames } from "../wire/outbound.js";
import { BEGUN_MS, Handler } from "./begun.js";
import type { Connection } from "./connection.js";
import { type Ages, HANDLER_MS, Work } from "./work.js";

/** An open ack is the only sign of a handler that uses callbacks, but the application may never send it. */
const BEFORE_REPLAY: Ages = { handler: HANDLER_MS, delivery: HANDLER_MS, ack: BEGUN_MS };
/** How often to check whether the promises and timers of the handlers that joined a room have finished. */
const POLL_MS = 25;
/** The events whose listeners may still disconnect a socket that has just been admitted. */
const ADMISSIONS = new Set(["connect", "connection"]);

interface Wait {
  /** Whether the connection has joined another room since the worker began to wait for its handlers to finish. */
  hasNewJoin: boolean;
  /**
   * The handlers that have joined a room, each with the time after which its pending promises and timers are ignored.
   */
  readonly joiners: Map<Handler, number>;
}

/**
 * The connections whose node delays the replay of a room's stored events until this worker sends SETTLED, which reports
 * that the joining handlers have finished.
 */
const unsettled = new Map<Work, Wait>();

/**
 * Announces a join to the node, which then delays the replay of the room's stored events until the joining handlers
 * have finished. Call it before sending the join. An undefined room stands for the namespace.
 */
export function announceJoin(connection: Connection, namespace: string, room: string | undefined): void {
  const { link, conn, work } = connection;
  const age = performance.now() - (Handler.current?.since ?? -Infinity);
  const handler = age < HANDLER_MS ? Handler.current : undefined;
  const isOwn = handler?.owner === work;
  link.send(frames.awaitReplay(conn, namespace, room ?? "", isOwn ? Math.floor(age) : 0));
  let wait = unsettled.get(work);
  if (!wait) {
    const first = (wait = { hasNewJoin: true, joiners: new Map<Handler, number>() });
    unsettled.set(work, first);
    Handler.outside(() => void settle(connection, first).catch(rethrow));
  }
  wait.hasNewJoin = true;
  if (handler) addJoiner(wait, handler);
}

/**
 * Makes every later listener call run as a `Handler`, which tracks its promises and timers. This costs time, so it is
 * enabled only if the nodes replay stored events to joining sockets.
 */
export function observeHandlers(): void {
  Work.around = callAsHandler;
}

function callAsHandler(work: Work, event: string, call: () => unknown): unknown {
  const handler = new Handler(work, event);
  const wait = ADMISSIONS.has(event) ? unsettled.get(work) : undefined;
  if (wait) addJoiner(wait, handler);
  return handler.run(call);
}

function addJoiner({ joiners }: Wait, handler: Handler): void {
  if (!joiners.has(handler)) handler.noteJoin();
  joiners.set(handler, performance.now() + BEGUN_MS);
}

/** Drops the handlers whose promises and timers have finished or taken too long, and returns whether any remains. */
function hasOpenWork({ joiners }: Wait): boolean {
  for (const [handler, until] of joiners) {
    if (performance.now() < until && handler.hasOpenWork()) continue;
    joiners.delete(handler);
    handler.release();
    handler.forget();
  }
  return joiners.size > 0;
}

async function settle({ link, conn, work }: Connection, wait: Wait): Promise<void> {
  do {
    // The handler that has joined counts as work only when it has returned its promise.
    await new Promise<void>((resolve) => setImmediate(resolve));
    wait.hasNewJoin = false;
    await work.idle(BEFORE_REPLAY, HANDLER_MS, performance.now());
    while (hasOpenWork(wait)) await new Promise<void>((resolve) => setTimeout(resolve, POLL_MS).unref());
  } while (wait.hasNewJoin);
  unsettled.delete(work);
  link.send(frames.settled(conn));
}
