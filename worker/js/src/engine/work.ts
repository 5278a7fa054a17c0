// The application's unfinished work for one connection, for which a move, a handover of a key and a close wait.

import { EventEmitter } from "node:events";
import { isAsyncFunction, isPromise } from "node:util/types";
import { soleListenerOf } from "../hosts/node.js";
import { noteRejection, noteThrow } from "../link/exceptions.js";
import type { Durations, Timings } from "../link/timings.js";
import { clearTimeout, performance, setTimeout } from "../timers.js";
import { inspectBatch, watchPromise } from "./promises.js";

/**
 * A `delivery` is an event in the middleware of `socket.use`, and `middleware` is a socket in that of its namespace.
 * A `release` lasts until RELEASED is sent.
 */
export type WorkKind = "handler" | "ack" | "delivery" | "middleware" | "release";

/** The kinds of work that a caller waits for, each until it is this many ms old. */
export type Ages = Readonly<Partial<Record<WorkKind, number>>>;

/** A handler may run for as long as its socket is connected, so one that is older than this is not waited for. */
export const HANDLER_MS = 10_000;
/** No work counts for longer. The application may never send an ack. */
const AGE_MS_MAX = 60_000;
/** Work that starts within this time is counted together, because a table entry for each event would be slow. */
const GROUP_MS = 250;

/** What a connection must finish before it moves. */
export const BEFORE_MOVE: Ages = { handler: HANDLER_MS, delivery: HANDLER_MS, ack: AGE_MS_MAX };
/** What still counts after its end. An open ack is the only sign of a handler that uses callbacks. */
export const AFTER_END: Ages = { handler: HANDLER_MS, ack: 2000, release: AGE_MS_MAX };

/** Pieces of work of one kind that started at about the same time. */
export interface Group {
  readonly kind: WorkKind;
  readonly since: number;
  unfinished: number;
}

type Listener = (...args: unknown[]) => unknown;

const NO_GROUPS: readonly Group[] = [];

/** Where the listener that is running now is timed, until a promise takes that over, and when it started. */
let running: Durations | undefined;
let runningSince = 0;

export class Work {
  /** An optional wrapper around each call of an application's listener, used to track its promises and timers. */
  static around: ((work: Work, event: string, call: () => unknown) => unknown) | undefined;
  readonly #timings: Timings | undefined;
  /** The groups with unfinished work, newest first. */
  #groups = NO_GROUPS;
  #waiters: Set<() => void> | undefined;

  constructor(timings?: Timings) {
    this.#timings = timings;
  }

  has(ages: Ages, begunBy = Infinity): boolean {
    return this.#remaining(ages, begunBy) > 0;
  }

  /** Resolves when there is no such work, or after `ms`. It does not keep the process alive. */
  async idle(ages: Ages, ms = AGE_MS_MAX, begunBy = Infinity): Promise<void> {
    const deadline = performance.now() + ms;
    for (let left; (left = Math.min(this.#remaining(ages, begunBy), deadline - performance.now())) > 0;) {
      await new Promise<void>((resolve) => {
        const wake = () => {
          clearTimeout(timer);
          this.#waiters!.delete(wake);
          resolve();
        };
        const timer = setTimeout(wake, Math.ceil(left)).unref();
        (this.#waiters ??= new Set()).add(wake);
      });
    }
  }

  /** Counts a piece of work. The caller must pass the result to `end` at most once. */
  begin(kind: WorkKind): Group {
    const now = performance.now();
    if (this.#groups.length === 0) return (this.#groups = [{ kind, since: now, unfinished: 1 }])[0]!;
    let group = this.#groups.find((it) => it.kind === kind && now - it.since < GROUP_MS);
    if (!group) {
      const kept = this.#groups.filter((it) => now - it.since < AGE_MS_MAX);
      this.#groups = [(group = { kind, since: now, unfinished: 0 }), ...kept];
    }
    group.unfinished++;
    return group;
  }

  end(group: Group | undefined): void {
    if (!group || --group.unfinished > 0) return;
    const isOnly = this.#groups.length === 1 && this.#groups[0] === group;
    this.#groups = isOnly ? NO_GROUPS : this.#groups.filter((it) => it !== group);
    if (this.#waiters) for (const wake of this.#waiters) wake();
  }

  /** Emits an event, and counts the listeners that return a promise. */
  emit(emitter: EventEmitter, event: string, args: unknown[]): void {
    if (EventEmitter.captureRejections) return void EventEmitter.prototype.emit.call(emitter, event, ...args);
    const only = soleListenerOf(emitter, event);
    if (typeof only === "function") return this.#call(only as Listener, emitter, event, args);
    for (const listener of emitter.rawListeners(event)) this.#call(listener as Listener, emitter, event, args);
  }

  /** Counts a result that only the caller has, if it is a promise. Returns what takes its place, and rejects like it. */
  track(result: unknown): unknown {
    if (!isPromise(result)) return result;
    return result.finally(this.#beginHandler());
  }

  /** Counts a result that other code may have too, without a change to whether its rejection is handled. */
  watch(result: unknown): void {
    if (!isPromise(result)) return;
    const listener = this.#waiters?.size ? undefined : running;
    watchPromise(result, HANDLER_MS + GROUP_MS, this.#beginHandler(), listener);
  }

  /** As `track`, for the result of an `async` listener, whose rejection stays unhandled. */
  #trackListener(result: unknown, event: string): void {
    if (!isPromise(result)) return;
    const end = this.#beginHandler();
    const fail = (error: unknown) => {
      end();
      noteRejection(event, error);
      throw error;
    };
    void result.then(() => end(), fail);
  }

  /** Counts a promise, and extends the time of the running listener to it. Returns the function that ends both. */
  #beginHandler(): (endedAt?: number) => void {
    const group = this.begin("handler");
    const durations = running;
    const start = runningSince;
    running = undefined;
    return (endedAt) => {
      durations?.add(start, endedAt);
      this.end(group);
    };
  }

  #call(listener: Listener, emitter: EventEmitter, event: string, args: unknown[]): void {
    // A listener that disconnects a socket runs that socket's listeners.
    const outer = running;
    const outerSince = runningSince;
    running = this.#timings?.of(event, listener);
    if (running) runningSince = performance.now();
    let hasReturned = false;
    try {
      const { around } = Work;
      const result = around ? around(this, event, () => listener.apply(emitter, args)) : listener.apply(emitter, args);
      hasReturned = true;
      if (result === undefined) return;
      if (isAsyncFunction(listener)) this.#trackListener(result, event);
      else this.watch(result);
    } finally {
      if (!hasReturned) noteThrow(event);
      running?.add(runningSince);
      running = outer;
      runningSince = outerSince;
    }
  }

  #remaining(ages: Ages, begunBy = Infinity): number {
    if (this.#groups.length > 0) inspectBatch();
    let end = 0;
    for (const { kind, since } of this.#groups)
      if (since <= begunBy) end = Math.max(end, since + (ages[kind] ?? -Infinity));
    return end && end - performance.now();
  }
}
