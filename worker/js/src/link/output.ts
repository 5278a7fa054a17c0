// Collects the frames for the link to one node, so that they share a write.
//
// Invariant: frames are written in order. In a long event-loop iteration they are written between its callbacks, so
// that a finished reply does not wait for the handlers of other clients.

import type { Writable } from "node:stream";
import { clearTimeout, performance, setTimeout, soon } from "../timers.js";

const BATCH_BYTES = 256 * 1024;
/** The time between two writes during a long event-loop iteration. */
const WRITE_INTERVAL_MS = 1;
const HOLD_MS = { perNode: 1, max: 20 };

/**
 * The wait of a frame that probably has no recipient on its node. Each write wakes a node, but a socket that joins or
 * leaves the room during the wait gets an older event or misses one.
 */
export function holdMs(nodes: number): number {
  return Math.min((nodes - 1) * HOLD_MS.perNode, HOLD_MS.max);
}

export class Output {
  static readonly #waiting = new Set<Output>();
  /** When the current event-loop iteration began, or when it last wrote to the links. */
  static #since: number | undefined;
  static #isCheckQueued = false;

  /** Records the start of an event-loop iteration. Further calls in the same iteration do nothing. */
  static beginIteration(): void {
    Output.#since ??= performance.now();
  }

  /** Writes the frames that are due on all links, at most once per `WRITE_INTERVAL_MS`. */
  static writeDue(this: void): void {
    if (!Output.#isDue()) return;
    const now = performance.now();
    for (const output of Output.#waiting) if (output.#dueAt <= now) output.flush();
    Output.#since = performance.now();
  }

  static #isDue(): boolean {
    if (Output.#waiting.size === 0) return false;
    const now = performance.now();
    return now - (Output.#since ??= now) >= WRITE_INTERVAL_MS;
  }

  /** Writes one microtask later, so that an event shares its write with the report that renews its session's backup. */
  static #check(this: void): void {
    Output.#isCheckQueued = false;
    if (Output.#isDue()) soon(Output.writeDue);
  }

  readonly #socket: Writable;
  #batch: Buffer[] = [];
  #batchBytes = 0;
  #dueAt = Infinity;
  #timer: NodeJS.Timeout | undefined;

  constructor(socket: Writable) {
    this.#socket = socket;
  }

  /** The bytes that the kernel has not taken yet. */
  get bytes(): number {
    return this.#batchBytes + this.#socket.writableLength;
  }

  /** Adds a frame for this event-loop iteration, at whose end the caller must call `endIteration`. */
  push(frame: Buffer): void {
    this.#dueAt = 0;
    this.#add(frame);
    if (Output.#isCheckQueued) return;
    Output.#isCheckQueued = true;
    soon(Output.#check);
  }

  /** Adds a frame that may wait for `ms`. */
  hold(frame: Buffer, ms: number): void {
    if (this.#batch.length === 0) {
      this.#dueAt = performance.now() + ms;
      this.#timer = setTimeout(() => this.flush(), ms);
    }
    this.#add(frame);
  }

  endIteration(): void {
    Output.#since = undefined;
    this.flush();
  }

  flush(): void {
    if (!Output.#waiting.delete(this)) return;
    const batch = this.#batch;
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#batch = [];
    this.#batchBytes = 0;
    if (this.#socket.writable) this.#socket.write(batch.length === 1 ? batch[0]! : Buffer.concat(batch));
  }

  #add(frame: Buffer): void {
    if (this.#batch.push(frame) === 1) Output.#waiting.add(this);
    this.#batchBytes += frame.length;
    if (this.#batchBytes >= BATCH_BYTES) this.flush();
  }
}
