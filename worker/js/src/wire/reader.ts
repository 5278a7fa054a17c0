// Splits a byte stream into frames and decodes the field types of the worker protocol.

import { NO_ATTACHMENTS, type Packet } from "./packet.js";
import { FRAME_BYTES_MAX } from "./writer.js";

/** The caller has checked the bounds, which `readUInt32BE` would do again. */
function u32At(buffer: Buffer, at: number): number {
  return ((buffer[at]! << 24) | (buffer[at + 1]! << 16) | (buffer[at + 2]! << 8) | buffer[at + 3]!) >>> 0;
}

/** Reads the fields of one frame. Every method throws if the frame is too short. */
export class Reader {
  readonly #buffer: Buffer;
  readonly #end: number;
  #at: number;

  constructor(buffer: Buffer, start = 0, end = buffer.length) {
    this.#buffer = buffer;
    this.#at = start;
    this.#end = end;
  }

  get remaining(): number {
    return this.#end - this.#at;
  }

  u8(): number {
    return this.#buffer[this.#take(1)]!;
  }

  u32(): number {
    return u32At(this.#buffer, this.#take(4));
  }

  u64(): number {
    return this.u32() * 2 ** 32 + this.u32();
  }

  /** Returns a copy, so that a value that the application keeps does not retain the whole chunk. */
  bytes(): Buffer {
    return Buffer.from(this.#buffer.subarray(this.#take(this.u32()), this.#at));
  }

  /** Reads the eight-byte id of a worker or an emitter. */
  sender(): string {
    return String.fromCharCode(...Array.from({ length: 8 }, () => this.u8()));
  }

  str(): string {
    return this.#buffer.toString("utf8", this.#take(this.u32()), this.#at);
  }

  list<T>(item: () => T): T[] {
    const items = [];
    for (let count = this.u32(); count > 0; count--) items.push(item());
    return items;
  }

  strings(): string[] {
    return this.list(() => this.str());
  }

  json<T>(): T {
    const value: unknown = JSON.parse(this.str());
    if (typeof value !== "object" || value === null) throw new TypeError("a JSON field is not an object");
    return value as T;
  }

  packet(): Packet {
    const text = this.str();
    const attachments = this.list(() => this.bytes());
    return { text, attachments: attachments.length === 0 ? NO_ATTACHMENTS : attachments };
  }

  #take(bytes: number): number {
    if (bytes > this.remaining) throw new RangeError("a frame is truncated");
    this.#at += bytes;
    return this.#at - bytes;
  }
}

/** Collects chunks and returns whole frames. The chunks of a large frame are joined once, when the last has arrived. */
export class Splitter {
  #buffer: Buffer = Buffer.alloc(0);
  #at = 0;
  #chunks: Buffer[] = [];
  #chunkBytes = 0;

  push(chunk: Buffer): void {
    this.#chunks.push(chunk);
    this.#chunkBytes += chunk.length;
  }

  next(): Reader | undefined {
    if (!this.#has(4)) return undefined;
    const length = u32At(this.#buffer, this.#at);
    if (length > FRAME_BYTES_MAX) throw new RangeError(`a frame of ${length} bytes is too large`);
    if (!this.#has(4 + length)) return undefined;
    this.#at += 4 + length;
    return new Reader(this.#buffer, this.#at - length, this.#at);
  }

  #has(bytes: number): boolean {
    const left = this.#buffer.length - this.#at;
    if (left >= bytes) return true;
    if (left + this.#chunkBytes < bytes) return false;
    const parts = left > 0 ? [this.#buffer.subarray(this.#at), ...this.#chunks] : this.#chunks;
    this.#buffer = parts.length === 1 ? parts[0]! : Buffer.concat(parts);
    this.#at = 0;
    this.#chunks = [];
    this.#chunkBytes = 0;
    return true;
  }
}
