// Collects an emitter's operations into batches, and sends one batch at a time.
//
// Invariant: every operation is confirmed by a node, or reported as failed.

import { type Report, StarlingError, warningPrinter } from "../errors.js";
import { rethrow } from "../link/link.js";
import { Sender, type SenderOptions } from "./sender.js";

const BUFFER_BYTES = 64 * 1024 * 1024;
const BATCH = { bytes: 128 * 1024, frames: 512 };

export interface EmitterOptions extends SenderOptions {
  /** Bytes that may wait to be sent. Beyond it an operation throws. Default: 64 MiB. */
  maxBufferSize?: number;
  /** Receives each failure when it happens. Default: `process.emitWarning`. */
  onWarning?: (warning: StarlingError) => void;
}

interface Batch {
  readonly frames: Buffer[];
  bytes: number;
  readonly waiters: (() => void)[];
}

let busyQueues = 0;

/** `process.emitWarning` would print nothing by now. */
function warnAtExit(): void {
  console.error("StarlingWarning: the last events were not sent: `await emitter.close()` before process.exit()");
}

export class Queue {
  readonly #sender: Sender;
  readonly #report: Report;
  readonly #bytesMax: number;
  /** Oldest first. A batch stays until it has an outcome. */
  readonly #batches: Batch[] = [];
  #sending: Batch | undefined;
  #bytes = 0;
  #failure: StarlingError | undefined;
  #closed = false;

  constructor(options: EmitterOptions) {
    this.#sender = new Sender(options);
    this.#report = options.onWarning ?? warningPrinter();
    this.#bytesMax = options.maxBufferSize ?? BUFFER_BYTES;
  }

  push(frame: Buffer): void {
    if (this.#closed) throw new StarlingError("invalid_argument", "the emitter is closed");
    if (this.#bytes > this.#bytesMax) {
      const message = `more than ${this.#bytesMax} bytes (maxBufferSize) are waiting: await emitter.flush() in between`;
      throw new StarlingError("overflow", message);
    }
    let batch = this.#batches.at(-1);
    if (!batch) this.#start();
    if (!batch || batch === this.#sending || !hasRoom(batch, frame)) {
      this.#batches.push((batch = { frames: [], bytes: 0, waiters: [] }));
    }
    batch.frames.push(frame);
    batch.bytes += frame.length;
    this.#bytes += frame.length;
  }

  async flush(): Promise<void> {
    const last = this.#batches.at(-1);
    if (last) await new Promise<void>((resolve) => last.waiters.push(resolve));
    const failure = this.#failure;
    if (!failure) return;
    // All calls that waited for the same batch get the failure.
    queueMicrotask(() => (this.#failure = undefined));
    throw failure;
  }

  close(): Promise<void> {
    this.#closed = true;
    return this.flush().finally(() => this.#sender.close());
  }

  #start(): void {
    if (busyQueues++ === 0) process.on("exit", warnAtExit);
    process.nextTick(() => void this.#drain().catch(rethrow));
  }

  async #drain(): Promise<void> {
    while ((this.#sending = this.#batches[0])) {
      const failure = await this.#sender.send(Buffer.concat(this.#sending.frames));
      // Each later batch would wait for the whole timeout again.
      const ended = this.#batches.splice(0, failure?.code === "node_unreachable" ? Infinity : 1);
      if (failure) {
        failure.message += ` (operations affected: ${ended.reduce((sum, { frames }) => sum + frames.length, 0)})`;
        this.#failure ??= failure;
        queueMicrotask(() => this.#report(failure));
      }
      for (const { bytes, waiters } of ended) {
        this.#bytes -= bytes;
        for (const resolve of waiters) resolve();
      }
    }
    if (--busyQueues === 0) process.off("exit", warnAtExit);
  }
}

function hasRoom({ frames, bytes }: Batch, frame: Buffer): boolean {
  return frames.length < BATCH.frames && bytes + frame.length <= BATCH.bytes;
}
