// What a link reports to its node for the metrics: the event names that have listeners, how long the listeners for that
// node's clients have run, how long the event loop has been busy or blocked, and which events have failed or had no
// listener.
//
// Invariant: an event name gets its own timings only if the application listens for it, so clients cannot add names.
// All other events count under the empty name.

import { performance } from "../timers.js";
import { frames } from "../wire/outbound.js";
import { BlockedTime } from "./blocked.js";
import { BusyTime } from "./busy.js";
import { watchExceptions } from "./exceptions.js";

const NAMES_MAX = 256;
/** The names of `once` often contain the id of a request. */
const ONCE_NAMES_MAX = 16;
/** Clients choose these names, so one report has only so many. */
const UNHANDLED_NAMES_MAX = 16;
const NAME_LENGTH_MAX = 100;
/** Up to 1, 2, 4 … 2048 ms, and longer. */
const BUCKETS = 13;

let blockedTime: BlockedTime | undefined;

/** The name under which an event is reported. It is empty for a long one, and for one that JSON cannot carry. */
function nameOf(event: unknown): string {
  // A lone surrogate would make the frame invalid.
  const isText = typeof event === "string" && event.length <= NAME_LENGTH_MAX && !/\p{Cs}/u.test(event);
  return isText || typeof event === "number" ? String(event) : "";
}

/** The running times of the listeners of one event name. */
export class Durations {
  readonly #buckets = new Uint32Array(BUCKETS);
  #ms = 0;

  /** Records a run. Its times are results of `performance.now`. */
  add(start: number, end = performance.now()): void {
    const ms = end - start;
    this.#ms += ms;
    this.#buckets[ms <= 1 ? 0 : Math.min(Math.ceil(Math.log2(ms)), BUCKETS - 1)]!++;
  }

  /** Removes and returns the runs so far, if there are any. */
  take(): { buckets: number[]; micros: number } | undefined {
    if (!this.#buckets.some(Boolean)) return undefined;
    const taken = { buckets: [...this.#buckets], micros: Math.round(this.#ms * 1000) };
    this.#buckets.fill(0);
    this.#ms = 0;
    return taken;
  }
}

export class Timings {
  /** For catch-all listeners, and for names beyond the limits. */
  readonly other = new Durations();
  /** Must be called when the link has ended. */
  readonly stop: () => void;
  readonly #unhandled = new Map<string, number>();
  readonly #byName = new Map<unknown, Durations>([["", this.other]]);
  readonly #send: (frame: Buffer) => void;
  readonly #blocked = (blockedTime ??= new BlockedTime());
  readonly #busy = new BusyTime();
  #onceNames = 0;
  #incompleteQueries = 0;
  #reportedBlockedMs = this.#blocked.ms;

  constructor(send: (frame: Buffer) => void) {
    this.#send = send;
    send(frames.timings({}));
    this.stop = watchExceptions((it) => send(frames.timings({ exception: { ...it, event: nameOf(it.event) } })));
  }

  noteUnhandled(event: unknown): void {
    let name = nameOf(event);
    if (this.#unhandled.size >= UNHANDLED_NAMES_MAX && !this.#unhandled.has(name)) name = "";
    this.#unhandled.set(name, (this.#unhandled.get(name) ?? 0) + 1);
  }

  noteIncompleteQuery(): void {
    this.#incompleteQueries++;
  }

  /** Returns where a listener's runs are recorded. A new name is sent at once, to precede its first event. */
  of(event: unknown, listener: object): Durations {
    return this.#byName.get(event) ?? this.#add(event, "listener" in listener);
  }

  /** Sends what has been measured since the last report, if anything. */
  report(): void {
    const handlers = [...this.#byName].map(([name, times]) => [String(name), times.take()]).filter(([, it]) => it);
    const blocked = Math.min(this.#blocked.ms - this.#reportedBlockedMs, 2 ** 31);
    this.#reportedBlockedMs = this.#blocked.ms;
    const busy = this.#busy.take();
    if (handlers.length > 0 || blocked > 0 || busy) this.#send(frames.timings({ handlers, blocked_ms: blocked, ...busy }));
    if (this.#unhandled.size > 0) this.#send(frames.timings({ unhandled: [...this.#unhandled] }));
    this.#unhandled.clear();
    if (this.#incompleteQueries > 0) this.#send(frames.timings({ incomplete_queries: this.#incompleteQueries }));
    this.#incompleteQueries = 0;
  }

  #add(event: unknown, isOnce: boolean): Durations {
    if (!nameOf(event) || this.#byName.size > NAMES_MAX) return this.other;
    if (isOnce && ++this.#onceNames > ONCE_NAMES_MAX) return this.other;
    const durations = new Durations();
    this.#byName.set(event, durations);
    this.#send(frames.timings({ names: [String(event)] }));
    return durations;
  }
}
