// The recent recoverable broadcasts of all workers, and the computation of what a client has missed.
//
// Each worker numbers its broadcasts. A client's token holds, for each worker, the last number that its node had
// applied.

import type { Target } from "../wire/outbound.js";
import { type Packet, sizeOf } from "../wire/packet.js";

const BYTES_MAX = 32 * 1024 * 1024;
/** How much earlier than a client's node this worker may get a broadcast. */
const SKEW_MS = 1000;

export type Token = Map<string, number>;

export interface LogEntry {
  worker: string;
  seq: number;
  /** When the broadcast was issued, on this worker's clock. */
  at: number;
  target: Target;
  local: boolean;
  packet: Packet;
}

export function parseToken(text: string): Token | undefined {
  const token: Token = new Map();
  for (const part of text.split(".").filter(Boolean)) {
    const [, worker, seq] = /^([A-Za-z0-9]+)-(\d{1,15})$/.exec(part) ?? [];
    if (!worker) return undefined;
    token.set(worker, Number(seq));
  }
  return token;
}

export function formatToken(token: Token): string {
  return Array.from(token, ([worker, seq]) => `${worker}-${seq}`).join(".");
}

export class Log {
  readonly #entries = new Set<LogEntry>();
  readonly #workers = new Map<string, { last: number; entries: Map<number, LogEntry> }>();
  #bytes = 0;

  get entries(): Iterable<LogEntry> {
    return this.#entries;
  }

  /** Ignores a duplicate. Above the size limit the oldest entries are dropped. */
  add(entry: LogEntry): void {
    const log = this.#workers.get(entry.worker) ?? { last: 0, entries: new Map<number, LogEntry>() };
    if (log.entries.has(entry.seq)) return;
    this.#workers.set(entry.worker, log);
    log.entries.set(entry.seq, entry);
    log.last = Math.max(log.last, entry.seq);
    this.#entries.add(entry);
    this.#bytes += sizeOf(entry.packet);
    if (this.#bytes > BYTES_MAX) this.#dropWhile(() => this.#bytes > BYTES_MAX * 0.9);
  }

  expire(before: number): void {
    this.#dropWhile((entry) => entry.at < before);
  }

  /**
   * The entries after the token `from`, each worker's in order, or undefined if the log cannot prove that it has them
   * all.
   * `limit` gives the last number to include for a worker; undefined means all that the log has.
   */
  missed(from: Token, isLive: (worker: string) => boolean, limit: (worker: string) => number | undefined) {
    const issued = Math.max(...Array.from(from, ([worker, seq]) => this.#entry(worker, seq)?.at ?? -Infinity));
    // As on a stock server, the client's last event must still be in the log. Then no later one has been dropped.
    if (issued === -Infinity) return undefined;
    const runs: LogEntry[][] = [];
    for (const worker of new Set([...from.keys(), ...this.#workers.keys()])) {
      const first = from.has(worker) ? from.get(worker)! + 1 : this.#firstUnseen(worker, issued, isLive(worker));
      if (first === undefined) return undefined;
      // The node is behind the client, and would deliver events again.
      if ((limit(worker) ?? Infinity) < first - 1) return undefined;
      const run = [];
      for (let seq = first, last = limit(worker) ?? this.#workers.get(worker)?.last ?? 0; seq <= last; seq++) {
        const entry = this.#entry(worker, seq);
        if (!entry) return undefined;
        run.push(entry);
      }
      runs.push(run);
    }
    return merge(runs);
  }

  /** For a worker that is not in a token, which means that it began to broadcast later or had left earlier. */
  #firstUnseen(worker: string, issued: number, live: boolean): number | undefined {
    const { last, entries } = this.#workers.get(worker)!;
    if (live) return (entries.get(1)?.at ?? -Infinity) > issued - SKEW_MS ? 1 : undefined;
    let first = last + 1;
    while ((entries.get(first - 1)?.at ?? -Infinity) > issued) first--;
    return first;
  }

  #entry(worker: string, seq: number): LogEntry | undefined {
    return this.#workers.get(worker)?.entries.get(seq);
  }

  #dropWhile(condition: (entry: LogEntry) => boolean): void {
    for (const entry of this.#entries) {
      if (!condition(entry)) return;
      this.#entries.delete(entry);
      this.#bytes -= sizeOf(entry.packet);
      const { entries } = this.#workers.get(entry.worker)!;
      entries.delete(entry.seq);
      if (entries.size === 0) this.#workers.delete(entry.worker);
    }
  }
}

/** Interleaves the workers' entries by time without reordering those of one worker. */
function merge(runs: LogEntry[][]): LogEntry[] {
  const timed = runs.flatMap((run) => {
    let at = -Infinity;
    return run.map((entry) => ({ entry, at: (at = Math.max(at, entry.at)) }));
  });
  return timed.sort((a, b) => a.at - b.at).map(({ entry }) => entry);
}
