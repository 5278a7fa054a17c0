// Collects an emitter's operations into batches, and sends one batch at a time.
//
// Invariant: every operation is confirmed by a node, or reported as failed. A process whose operations were not
// delivered does not exit with 0, unless a call of `flush` or `close` has rejected with the failure.

import { type Report, StarlingError, warningPrinter } from "../errors.js";
import { rethrow } from "../link/link.js";
import type { Selection } from "../presence/selection.js";
import { soon } from "../timers.js";
import { type NodeOptions, Nodes } from "./nodes.js";
import { Queries } from "./queries.js";
import { Sender } from "./sender.js";

const BUFFER_BYTES = 64 * 1024 * 1024;
const TIMEOUT_MS = 30_000;
const BATCH = { bytes: 128 * 1024, frames: 512 };

export interface EmitterOptions extends NodeOptions {
  /** How long an operation is retried while no node is reachable, in ms. Default: 30,000. */
  timeout?: number;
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

const UNSENT = "the last events were not sent: `await emitter.close()` before process.exit()";

/** What each queue would lose if the process exited now. */
const losses = new Map<Queue, string>();

function failAtExit(code: number): void {
  // `process.emitWarning` would print nothing by now.
  for (const message of new Set(losses.values())) console.error(`StarlingWarning: ${message}`);
  if (code === 0) process.exitCode = 1;
}

export class Queue {
  readonly #sender: Sender;
  readonly #queries: Queries;
  readonly #report: Report;
  readonly #bytesMax: number;
  /** Oldest first. A batch stays until it has an outcome. */
  readonly #batches: Batch[] = [];
  #sending: Batch | undefined;
  #bytes = 0;
  #failure: StarlingError | undefined;
  /** The first failure of operations that reached no client, until the application has received it from `flush`. */
  #undelivered: StarlingError | undefined;
  #closed = false;

  constructor(options: EmitterOptions) {
    const nodes = new Nodes(options);
    this.#sender = new Sender(nodes, options.timeout ?? TIMEOUT_MS);
    this.#queries = new Queries(nodes);
    this.#report = options.onWarning ?? warningPrinter();
    this.#bytesMax = options.maxBufferSize ?? BUFFER_BYTES;
  }

  push(frame: Buffer): void {
    this.#checkOpen();
    if (this.#bytes > this.#bytesMax) {
      const message = `more than ${this.#bytesMax} bytes (maxBufferSize) are waiting: await emitter.flush() in between`;
      throw new StarlingError("overflow", message);
    }
    let batch = this.#batches.at(-1);
    const isIdle = !batch;
    if (!batch || batch === this.#sending || !hasRoom(batch, frame)) {
      this.#batches.push((batch = { frames: [], bytes: 0, waiters: [] }));
    }
    batch.frames.push(frame);
    batch.bytes += frame.length;
    this.#bytes += frame.length;
    if (!isIdle) return;
    this.#noteLosses();
    soon(() => this.#drain().catch(rethrow));
  }

  /** Runs a query after the earlier operations. Their failures are left to `flush`. */
  async query(selection: Selection): Promise<object> {
    this.#checkOpen();
    await this.#sent();
    return this.#queries.run(selection);
  }

  async flush(): Promise<void> {
    if (this.#batches.length > 0) await this.#sent();
    const failure = this.#failure;
    if (!failure) return;
    // All calls that waited for the same batch get the failure.
    soon(() => (this.#failure = undefined));
    this.#undelivered = undefined;
    this.#noteLosses();
    throw failure;
  }

  close(): Promise<void> {
    this.#closed = true;
    return this.flush().finally(() => {
      this.#sender.close();
      this.#queries.close();
    });
  }

  #checkOpen(): void {
    if (this.#closed) throw new StarlingError("invalid_argument", "the emitter is closed");
  }

  /** Resolves when the operations so far have their outcomes. */
  #sent(): Promise<void> | undefined {
    const last = this.#batches.at(-1);
    return last && new Promise((resolve) => last.waiters.push(resolve));
  }

  #noteLosses(): void {
    const message = this.#undelivered?.message ?? (this.#batches.length > 0 ? UNSENT : undefined);
    process.off("exit", failAtExit);
    if (message) losses.set(this, message);
    else losses.delete(this);
    if (losses.size > 0) process.on("exit", failAtExit);
  }

  async #drain(): Promise<void> {
    while ((this.#sending = this.#batches[0])) {
      const failure = await this.#sender.send(Buffer.concat(this.#sending.frames));
      // Each later batch would wait for the whole timeout again.
      const ended = this.#batches.splice(0, failure?.code === "node_unreachable" ? Infinity : 1);
      if (failure) {
        failure.message += ` (operations affected: ${ended.reduce((sum, { frames }) => sum + frames.length, 0)})`;
        this.#failure ??= failure;
        if (failure.code !== "publish_failed") this.#undelivered ??= failure;
        soon(() => this.#report(failure));
      }
      for (const { bytes, waiters } of ended) {
        this.#bytes -= bytes;
        for (const resolve of waiters) resolve();
      }
    }
    this.#noteLosses();
  }
}

function hasRoom({ frames, bytes }: Batch, frame: Buffer): boolean {
  return frames.length < BATCH.frames && bytes + frame.length <= BATCH.bytes;
}
