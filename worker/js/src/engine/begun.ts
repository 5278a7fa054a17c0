// The promises and timers that a handler has begun. After a join, one of them may still refuse the visitor.
//
// Hooks record them, because a reaction on a promise would hide its unhandled rejection.
//
// Invariant: the hooks run only for a handler that has joined, and during the call of one that is likely to.

import { AsyncLocalStorage, createHook } from "node:async_hooks";
import { promiseHooks } from "node:v8";
import { delayOf, isPending } from "../hosts/node.js";
import { isOwnTimer, performance } from "../timers.js";

/** For so long after its join, what a handler has begun counts as its work. */
export const BEGUN_MS = 2000;
/** The most promises and timers of one handler, and the most names of events. */
const BEGUN_MAX = 512;
const EVENTS_MAX = 1024;

type Begun = Promise<unknown> | { timer: NodeJS.Timeout; since: number };

const current = new AsyncLocalStorage<Handler | undefined>();
/** For each event that has had a handler, whether any of those has joined. */
const hasJoined = new Map<string, boolean>();
const timerHook = createHook({
  init(_id, type, _trigger, timer) {
    if (type === "Timeout" && !isOwnTimer())
      current.getStore()?.note({ timer: timer as NodeJS.Timeout, since: performance.now() });
  },
  trackPromises: false,
});
let recorders = 0;
let stopPromiseHook: (() => void) | undefined;

function addRecorder(): void {
  if (recorders++ > 0) return;
  timerHook.enable();
  stopPromiseHook = promiseHooks.onInit((promise) => current.getStore()?.note(promise)) as () => void;
}

function removeRecorder(): void {
  if (--recorders > 0) return;
  timerHook.disable();
  stopPromiseHook?.();
}

/** An interval counts until its first run. A timer that ends too late to matter does not count. */
function isOpen(begun: Begun): boolean {
  if (!("timer" in begun)) return isPending(begun);
  const delay = delayOf(begun.timer);
  return delay !== undefined && delay <= BEGUN_MS && performance.now() < begun.since + delay;
}

/** One call of a listener, with everything that follows from it. */
export class Handler {
  readonly since = performance.now();
  /** Identifies its connection. */
  readonly owner: object;
  readonly #event: string;
  #begun: Begun[] = [];
  #hasOverflowed = false;
  #recorders = 0;

  constructor(owner: object, event: string) {
    this.owner = owner;
    this.#event = event;
  }

  static get current(): Handler | undefined {
    return current.getStore();
  }

  /** Runs code whose promises belong to no handler. */
  static outside<T>(call: () => T): T {
    return current.run(undefined, call);
  }

  /** A handler can begin its check before it joins. */
  run<T>(call: () => T): T {
    if (hasJoined.get(this.#event) === false) return current.run(this, call);
    if (hasJoined.size < EVENTS_MAX && !hasJoined.has(this.#event)) hasJoined.set(this.#event, false);
    this.#record();
    try {
      return current.run(this, call);
    } finally {
      this.release();
    }
  }

  /** Records what the handler begins from now on, until `release`. */
  noteJoin(): void {
    if (hasJoined.has(this.#event)) hasJoined.set(this.#event, true);
    this.#record();
  }

  release(): void {
    this.#recorders--;
    removeRecorder();
  }

  note(begun: Begun): void {
    if (this.#recorders === 0 || this.#hasOverflowed) return;
    if (this.#begun.length === BEGUN_MAX) {
      this.#begun = this.#begun.filter(isOpen);
      this.#hasOverflowed = this.#begun.length > BEGUN_MAX / 2;
    }
    this.#begun.push(begun);
  }

  hasOpenWork(): boolean {
    while (this.#begun.length > 0 && !isOpen(this.#begun.at(-1)!)) this.#begun.pop();
    return this.#hasOverflowed || this.#begun.length > 0;
  }

  /** Lets go of the promises, because a timer or a connection that the handler has opened can keep it for long. */
  forget(): void {
    if (this.#recorders === 0) this.#begun = [];
  }

  #record(): void {
    this.#recorders++;
    addRecorder();
  }
}
