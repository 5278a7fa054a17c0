// Tracks the promises and timers that an event handler has created. After the handler has joined a socket to a room,
// one of them may still fail an authorization check and remove the socket. The room's stored events are therefore
// replayed to the socket only after they have finished.
//
// Async hooks record them, because calling `then` on a promise would hide its unhandled rejection.
//
// Invariant: the hooks are enabled only after a handler has joined a room, during the call of a handler that is likely
// to join one, and from such a handler's timeout until its replay, for at most `HANDLER_MS`.

import { AsyncLocalStorage, createHook } from "node:async_hooks";
import { promiseHooks } from "node:v8";
import { delayOf, isPending } from "../hosts/node.js";
import { clearTimeout, isOwnTimer, performance, setTimeout } from "../timers.js";
import { Timeouts } from "./timeouts.js";
import { HANDLER_MS } from "./work.js";

/**
 * For how long after a join the handler's pending promises and timers can delay the replay of the room's stored events.
 */
export const BEGUN_MS = 2000;
/** Limits on the promises and timers tracked per handler, and on the event names that `recordedUntil` remembers. */
const BEGUN_MAX = 512;
const EVENTS_MAX = 1024;

type Begun = Promise<unknown> | { timer: NodeJS.Timeout; since: number };

const current = new AsyncLocalStorage<Handler | undefined>();
/**
 * For each event name whose handler has run, until when its calls are recorded: for as long as the first call can still
 * join a room, and for ever once a call has joined one.
 */
const recordedUntil = new Map<string, number>();
const timeouts = new Timeouts();
const timerHook = createHook({
  init(_id, type, _trigger, timer) {
    if (type === "Timeout" && !isOwnTimer()) noteTimer(timer as NodeJS.Timeout);
  },
  trackPromises: false,
});
let recorders = 0;
let stopPromiseHook: (() => void) | undefined;

function addRecorder(): void {
  if (recorders++ > 0) return;
  timerHook.enable();
  timeouts.observeRaces();
  stopPromiseHook = promiseHooks.onInit(notePromise) as () => void;
}

function notePromise(promise: Promise<unknown>, parent: Promise<unknown> | undefined): void {
  if (timeouts.isEnteringRace) return;
  if (parent) timeouts.noteReaction(parent);
  if (current.getStore()?.note(promise)) timeouts.notePromise(promise, parent, notePromise);
}

function noteTimer(timer: NodeJS.Timeout): void {
  const handler = current.getStore();
  if (handler?.note({ timer, since: performance.now() }) && timeouts.noteTimer(timer)) handler.watchTimeouts();
}

function removeRecorder(): void {
  if (--recorders > 0) return;
  timerHook.disable();
  stopPromiseHook?.();
}

/**
 * Whether a promise or a timer is still pending. An interval counts as pending until its first run. A timer with a
 * delay above `BEGUN_MS` never counts, nor does a cancelled timeout.
 */
function isOpen(begun: Begun): boolean {
  if (!("timer" in begun)) return !timeouts.isCancelled(begun) && isPending(begun);
  const delay = delayOf(begun.timer);
  return delay !== undefined && delay <= BEGUN_MS && performance.now() < begun.since + delay;
}

/** One call of an event listener, with the asynchronous work that it starts. */
export class Handler {
  readonly since = performance.now();
  /** Identifies the connection whose event is being handled. */
  readonly owner: object;
  readonly #event: string;
  #begun: Begun[] = [];
  #hasOverflowed = false;
  #recorders = 0;
  #stopWatching: (() => void) | undefined;

  constructor(owner: object, event: string) {
    this.owner = owner;
    this.#event = event;
  }

  static get current(): Handler | undefined {
    return current.getStore();
  }

  /** Runs `call` without attributing the promises and timers that it creates to the current event handler. */
  static outside<T>(call: () => T): T {
    return current.run(undefined, call);
  }

  /**
   * Calls the listener, and records the promises and timers that it creates. If it joins a room, the replay of that
   * room's stored events waits for them, as one may be an authorization check. Recording is skipped if this event was
   * first handled more than `HANDLER_MS` ago, and no handler of it has ever joined a room.
   */
  run<T>(call: () => T): T {
    const until = recordedUntil.get(this.#event);
    if (until !== undefined && until < this.since) return current.run(this, call);
    if (until === undefined && recordedUntil.size < EVENTS_MAX) recordedUntil.set(this.#event, this.since + HANDLER_MS);
    this.#record();
    try {
      return current.run(this, call);
    } finally {
      this.release();
    }
  }

  /** Notes that the handler has joined a room, and records the promises and timers that it creates until `release`. */
  noteJoin(): void {
    if (recordedUntil.has(this.#event)) recordedUntil.set(this.#event, Infinity);
    this.#record();
  }

  release(): void {
    this.#recorders--;
    removeRecorder();
  }

  /** Keeps the hooks enabled for as long as the handler can join a room, to notice later reactions on its timeouts. */
  watchTimeouts(): void {
    if (this.#stopWatching) return;
    const stop = () => {
      clearTimeout(timer);
      this.#stopWatching = undefined;
      removeRecorder();
    };
    const timer = setTimeout(stop, Math.max(1, this.since + HANDLER_MS - performance.now())).unref();
    this.#stopWatching = stop;
    addRecorder();
  }

  /** Returns whether the handler is recording. */
  note(begun: Begun): boolean {
    if (this.#recorders === 0 || this.#hasOverflowed) return false;
    if (this.#begun.length === BEGUN_MAX) {
      this.#begun = this.#begun.filter(isOpen);
      this.#hasOverflowed = this.#begun.length > BEGUN_MAX / 2;
    }
    this.#begun.push(begun);
    return true;
  }

  hasOpenWork(): boolean {
    while (this.#begun.length > 0 && !isOpen(this.#begun.at(-1)!)) this.#begun.pop();
    return this.#hasOverflowed || this.#begun.length > 0;
  }

  /**
   * Frees the recorded promises, because a timer or a connection that the handler has opened can keep this object
   * alive.
   */
  forget(): void {
    if (this.#recorders > 0) return;
    this.#begun = [];
    this.#stopWatching?.();
  }

  #record(): void {
    this.#recorders++;
    addRecorder();
  }
}
