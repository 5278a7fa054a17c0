// Announces the joins that get a replay, and reports when the handlers that could still undo them have finished.

import { rethrow } from "../link/link.js";
import { performance, setImmediate, setTimeout } from "../timers.js";
import { frames } from "../wire/outbound.js";
import { BEGUN_MS, Handler } from "./begun.js";
import type { Connection } from "./connection.js";
import { type Ages, HANDLER_MS, Work } from "./work.js";

/** An open ack is the only sign of a handler that uses callbacks, but the application may never send it. */
const BEFORE_REPLAY: Ages = { handler: HANDLER_MS, delivery: HANDLER_MS, ack: BEGUN_MS };
/** The time between two looks at what the joining handlers have begun. */
const POLL_MS = 25;
/** The events whose handlers decide about a socket that has just been admitted. */
const ADMISSIONS = new Set(["connect", "connection"]);

interface Wait {
  /** Whether the connection has had a join since the wait for its handlers began. */
  hasNewJoin: boolean;
  /** The handlers that have made the joins, each with the time at which what it has begun stops counting. */
  readonly joiners: Map<Handler, number>;
}

/** The connections that await SETTLED. */
const unsettled = new Map<Work, Wait>();

/** Must precede the frame that makes the socket a member. An undefined room stands for the namespace. */
export function announceJoin(connection: Connection, namespace: string, room: string | undefined): void {
  const { link, conn, work } = connection;
  const age = performance.now() - (Handler.current?.since ?? -Infinity);
  const handler = age < HANDLER_MS ? Handler.current : undefined;
  const isOwn = link.takesValues && handler?.owner === work;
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

/** From now on, each listener runs as a `Handler`. Only an application with replays pays for that. */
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

/** Drops the joining handlers that have nothing open, and returns whether any remains. */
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
