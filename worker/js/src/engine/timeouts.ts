// Recognizes a cancelled timeout: a promise that stays pending for ever, although its handler's query has ended.
//
//   const timeout = new Promise((_, reject) => (timer = setTimeout(reject, 30_000)));
//   await Promise.race([query, timeout]).finally(() => clearTimeout(timer));
//
// MongoDB's driver does this for each query. Any other pending promise may be an authorization check, also one that has
// lost a race. A promise therefore counts as a cancelled timeout only if all of this holds:
// - A constructor has created it, so it stands for no `async` function and no callback of `then`.
// - A timer was created directly after it, and was cleared before it fired.
// - It has entered `Promise.race`, and has no other reaction.

import { delayOf, isPending } from "../hosts/node.js";
import { performance } from "../timers.js";

/** The first frame of a stack. Node.js adds one of its own if the process has several promise hooks. */
const CONSTRUCTOR = /^.*\n(?:.*node:internal\/promise_hooks.*\n)?\s*at (?:new Promise|\w+\.withResolvers) /;
const FRAMES = 2;

interface Timeout {
  readonly timer: NodeJS.Timeout;
  readonly due: number;
  /** Where the promise was created. V8 formats the stack only when it is read. */
  readonly origin: { stack?: unknown };
  isInRace: boolean;
}

export class Timeouts {
  readonly #byPromise = new WeakMap<object, Timeout>();
  #newest: { promise: object; stack?: unknown } | undefined;
  #isEnteringRace = false;
  #observesRaces = false;

  /** Whether `Promise.race` is subscribing to a timeout. The promises that it creates run no code of the application. */
  get isEnteringRace(): boolean {
    return this.#isEnteringRace;
  }

  /** Wraps `Promise.race`, because a promise hook cannot tell its reactions from the application's. */
  observeRaces(): void {
    if (this.#observesRaces) return;
    this.#observesRaces = true;
    const original = Promise.race;
    const entrants = (values: unknown[]) => this.#entrants(values);
    const isTimeout = (value: unknown) => this.#byPromise.has(value as object);
    Reflect.set(Promise, "race", function race(this: PromiseConstructor, values: Iterable<unknown>) {
      return original.call(this, (Array.isArray(values) && values.some(isTimeout) ? entrants(values) : values) as never);
    });
  }

  /** `hook` is the promise hook that is running. */
  notePromise(promise: object, parent: object | undefined, hook: (...args: never[]) => void): void {
    this.#newest = parent ? undefined : { promise };
    if (!this.#newest) return;
    const limit = Error.stackTraceLimit;
    Reflect.set(Error, "stackTraceLimit", FRAMES);
    Error.captureStackTrace(this.#newest, hook);
    Reflect.set(Error, "stackTraceLimit", limit);
  }

  /** Returns whether the timer may belong to a timeout. From then on, the caller must note every reaction. */
  noteTimer(timer: NodeJS.Timeout): boolean {
    const origin = this.#newest;
    if (!origin) return false;
    this.#newest = undefined;
    const due = performance.now() + (delayOf(timer) ?? 0);
    this.#byPromise.set(origin.promise, { timer, due, origin, isInRace: false });
    return true;
  }

  noteReaction(promise: object): void {
    this.#byPromise.delete(promise);
  }

  isCancelled(promise: object): boolean {
    const timeout = this.#byPromise.get(promise);
    if (!timeout?.isInRace || delayOf(timeout.timer) !== undefined || performance.now() >= timeout.due) return false;
    return CONSTRUCTOR.test(String(timeout.origin.stack));
  }

  *#entrants(values: unknown[]): Generator<unknown> {
    for (const value of values) {
      const timeout = this.#byPromise.get(value as object);
      if (timeout) timeout.isInRace = true;
      this.#isEnteringRace = timeout !== undefined;
      try {
        yield timeout ? plainOf(value as Promise<unknown>) : value;
      } finally {
        this.#isEnteringRace = false;
      }
    }
  }
}

/** `Promise.race` would subscribe to an instance of a subclass only in a later job, and so outside `isEnteringRace`. */
function plainOf(promise: Promise<unknown>): Promise<unknown> {
  if (promise.constructor === Promise || !isPending(promise)) return promise;
  return new Promise((resolve, reject) => void promise.then(resolve, reject));
}
