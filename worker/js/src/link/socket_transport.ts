// The transport of a link with a socket of its own: the bounds of its output, and the heartbeats.

import { readSync } from "node:fs";
import type { Socket } from "node:net";
import { descriptorOf } from "../hosts/node.js";
import { frames } from "../wire/outbound.js";
import { Output } from "./output.js";
import { onTick, TICK_MS, tickCount } from "./ticks.js";
import { SUSPECT_TICKS, type Transport, type TransportListener } from "./transport.js";

const VOLATILE_BYTES_MAX = 16 * 1024 * 1024;
const READ_BYTES = 64 * 1024;
const PING_TICKS = 8;
/** A node is not avoided before it has missed this many pings. */
const SUSPECT_PINGS = 3;
/** Silence is counted in timer ticks, so a blocked event loop does not look like a dead node. */
const SILENT_TICKS_MAX = 40;

export class SocketTransport implements Transport {
  /** Those that are flushed when the process exits, so that `process.exit()` can directly follow an emit. */
  static readonly #started = new Set<SocketTransport>();

  static #flushAll(this: void): void {
    for (const transport of SocketTransport.#started) {
      transport.flush();
      if (transport.bufferedBytes > 0) transport.#listener?.abandoned();
    }
  }

  readonly isCarried = false;
  readonly #socket: Socket;
  readonly #output: Output;
  readonly #bufferMax: number;
  readonly #pausedBy = new Set<object>();
  #listener: TransportListener | undefined;
  #ticks = 0;
  #suspectTicks = SUSPECT_TICKS;
  #responsive = true;
  #lastSign = 0;
  #dropped = 0;
  #silentTicksMax = SILENT_TICKS_MAX;

  constructor(socket: Socket, bufferMax: number) {
    this.#socket = socket;
    this.#output = new Output(socket);
    this.#bufferMax = bufferMax;
    socket.on("error", (error) => this.#listener?.failed("link_lost", error.message));
    socket.on("end", () => socket.destroy());
  }

  get isOpen(): boolean {
    return !this.#socket.destroyed;
  }

  get responsive(): boolean {
    return this.#responsive;
  }

  get lastSign(): number {
    return this.#lastSign;
  }

  get bufferedBytes(): number {
    return this.#output.bytes;
  }

  start(listener: TransportListener): void {
    const [started, stopTicks] = [SocketTransport.#started, onTick(() => this.#tick())];
    this.#listener = listener;
    this.#lastSign = tickCount();
    if (started.add(this).size === 1) process.on("exit", SocketTransport.#flushAll);
    this.#socket.on("data", (chunk: Buffer) => {
      this.#lastSign = tickCount();
      this.#setResponsive(true);
      listener.read(chunk);
    });
    this.#socket.on("close", () => {
      stopTicks();
      if (started.delete(this) && started.size === 0) process.off("exit", SocketTransport.#flushAll);
      this.#reportDropped();
      listener.ended();
    });
  }

  expectPings(ms: number): void {
    this.#suspectTicks = Math.max(this.#suspectTicks, (SUSPECT_PINGS * ms) / TICK_MS);
  }

  send(run: Buffer, volatile: boolean, holdMs: number): void {
    if (!this.#socket.writable) return;
    const buffered = this.#output.bytes;
    if (volatile && buffered > Math.min(this.#bufferMax / 4, VOLATILE_BYTES_MAX)) {
      this.#dropped++;
    } else if (buffered > this.#bufferMax) {
      const reason = `the node reads too slowly: more than ${this.#bufferMax} bytes (maxBufferSize) are waiting`;
      this.#listener?.failed("overflow", reason);
    } else if (holdMs > 0) {
      this.#output.hold(run, holdMs);
    } else {
      this.#output.push(run);
    }
  }

  flush(): void {
    this.#output.flush();
  }

  endIteration(): void {
    this.#output.endIteration();
  }

  readNow(): void {
    // This emits what the stream has buffered.
    while (this.#socket.read() !== null);
    const descriptor = descriptorOf(this.#socket);
    if (descriptor === undefined || "encrypted" in this.#socket) return;
    const chunk = Buffer.allocUnsafe(READ_BYTES);
    let length: number;
    try {
      length = readSync(descriptor, chunk);
    } catch {
      // Nothing has arrived, or the link has ended.
      return;
    }
    if (length > 0) this.#listener?.read(chunk.subarray(0, length));
  }

  setPaused(reader: object, isPaused: boolean): void {
    if (isPaused) {
      // The node cannot be judged silent while this worker does not read.
      this.#lastSign = tickCount();
      this.#pausedBy.add(reader);
      this.#socket.pause();
    } else if (this.#pausedBy.delete(reader) && this.#pausedBy.size === 0) {
      this.#socket.resume();
    }
  }

  allowSilence(ms: number): void {
    this.#silentTicksMax = Math.max(SILENT_TICKS_MAX, Math.ceil(ms / TICK_MS));
  }

  keepProcessAlive(isOn: boolean): void {
    this.#socket[isOn ? "ref" : "unref"]();
  }

  end(): void {
    this.flush();
    this.#socket.end();
  }

  destroy(): void {
    this.#socket.destroy();
  }

  #tick(): void {
    const silentTicks = tickCount() - this.#lastSign;
    if (silentTicks > this.#silentTicksMax) {
      return this.#listener?.failed("link_lost", `the node sent nothing for ${this.#silentTicksMax * TICK_MS} ms`);
    }
    if (silentTicks >= this.#suspectTicks) this.#setResponsive(false);
    if (++this.#ticks % PING_TICKS !== 0) return;
    this.send(frames.ping(), false, 0);
    this.flush();
    this.#reportDropped();
  }

  #setResponsive(responsive: boolean): void {
    if (this.#responsive === responsive) return;
    this.#responsive = responsive;
    this.#listener?.responsivenessChanged();
  }

  #reportDropped(): void {
    const count = this.#dropped;
    this.#dropped = 0;
    if (count > 0) this.#listener?.dropped(count);
  }
}
