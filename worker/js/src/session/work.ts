// The handlers and acks of a socket that have not finished, for which its move to another worker waits.

import { EventEmitter } from "node:events";

/** A handler may run for as long as its socket is connected, so one that is older than this is not waited for. */
const HANDLER_MS = 10_000;
/** The same for an ack, which the application may never send. */
export const ACK_MS = 60_000;
const TRACKED_MAX = 1024;

export class Work {
  /** When each piece stops counting. */
  #deadlines: Map<unknown, number> | undefined;

  get busy(): boolean {
    const now = performance.now();
    return [...(this.#deadlines?.values() ?? [])].some((deadline) => deadline > now);
  }

  begin(piece: unknown, ms = HANDLER_MS): void {
    const deadlines = (this.#deadlines ??= new Map());
    if (deadlines.set(piece, performance.now() + ms).size > TRACKED_MAX) this.end(deadlines.keys().next().value);
  }

  end(piece: unknown): void {
    this.#deadlines?.delete(piece);
  }

  /** Emits an event, and tracks the listeners that return a promise. A rejection stays unhandled. */
  emit(emitter: EventEmitter, event: string, args: unknown[]): void {
    if (EventEmitter.captureRejections) return void EventEmitter.prototype.emit.call(emitter, event, ...args);
    for (const listener of emitter.rawListeners(event)) {
      this.track(listener.apply(emitter, args));
    }
  }

  /** Tracks a handler's result if it is a promise. Returns what takes its place. */
  track(result: unknown): unknown {
    if (!(result instanceof Promise)) return result;
    this.begin(result);
    return result.finally(() => this.end(result));
  }
}
