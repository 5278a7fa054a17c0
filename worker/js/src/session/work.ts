// The handlers and acks of a socket that have not finished, for which its move to another worker waits.

import { EventEmitter } from "node:events";
import { performance } from "node:perf_hooks";

/** A handler may run for as long as its socket is connected, so one that is older than this is not waited for. */
const HANDLER_MS = 10_000;
/** The same for an ack, which the application may never send. */
export const ACK_MS = 60_000;
/** Work whose deadlines are this close is counted together, because a table entry for each event would be slow. */
const GROUP_MS = 1000;

/** Pieces of work that stop counting at about the same time. */
export interface Group {
  readonly deadline: number;
  unfinished: number;
}

export class Work {
  #groups: readonly Group[] = [];

  get busy(): boolean {
    return this.#groups.some(isPending);
  }

  /** Counts a piece of work. The caller must pass the result to `end` at most once. */
  begin(ms = HANDLER_MS): Group {
    const deadline = performance.now() + ms;
    let group = this.#groups.find((it) => Math.abs(it.deadline - deadline) < GROUP_MS);
    if (!group) this.#groups = this.#groups.filter(isPending).concat((group = { deadline, unfinished: 0 }));
    group.unfinished++;
    return group;
  }

  end(group: Group | undefined): void {
    if (group) group.unfinished--;
  }

  /** Emits an event, and tracks the listeners that return a promise. A rejection stays unhandled. */
  emit(emitter: EventEmitter, event: string, args: unknown[]): void {
    if (EventEmitter.captureRejections) return void EventEmitter.prototype.emit.call(emitter, event, ...args);
    // `rawListeners` copies the list, even if it has one listener.
    const only = (emitter as { _events?: Record<string, unknown> })._events?.[event];
    if (typeof only === "function") return void this.track(only.apply(emitter, args));
    for (const listener of emitter.rawListeners(event)) this.track(listener.apply(emitter, args));
  }

  /** Tracks a handler's result if it is a promise. Returns what takes its place. */
  track(result: unknown): unknown {
    if (!(result instanceof Promise)) return result;
    const group = this.begin();
    return result.finally(() => this.end(group));
  }
}

function isPending({ deadline, unfinished }: Group): boolean {
  return unfinished > 0 && deadline > performance.now();
}
