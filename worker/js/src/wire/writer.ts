// Encodes the field types of the worker protocol.

import type { Packet } from "./packet.js";

export const FRAME_BYTES_MAX = 256 * 1024 * 1024;
const SLAB_BYTES = 64 * 1024;
/** Up to this length a string's size is estimated instead of measured. */
const SHORT_STRING = 1024;

/** Builds one frame at a time. Frames share slabs but are never overwritten, so a frame can be queued on many links. */
export class Writer {
  #slab = Buffer.allocUnsafe(SLAB_BYTES);
  #start = 0;
  #end = 0;

  begin(kind: number): this {
    this.#start = this.#end;
    return this.u32(0).u8(kind);
  }

  finish(): Buffer {
    this.#putLength(this.#start);
    const frame = this.#take();
    if (frame.length - 4 > FRAME_BYTES_MAX) throw new RangeError("a message to Starling may be at most 256 MiB");
    return frame;
  }

  /** Returns this frame and a copy of `next` in one buffer. */
  finishBefore(next: Buffer): Buffer {
    this.#putLength(this.#start);
    this.#append(next);
    return this.#take();
  }

  u8(value: number): this {
    this.#reserve(1);
    this.#slab[this.#end++] = value;
    return this;
  }

  u32(value: number): this {
    this.#reserve(4);
    this.#put(this.#end, value);
    this.#end += 4;
    return this;
  }

  u64(value: number): this {
    return this.u32(Math.floor(value / 2 ** 32)).u32(value >>> 0);
  }

  bytes(value: Buffer): this {
    this.u32(value.length).#append(value);
    return this;
  }

  /** Writes the eight-byte id of a worker or an emitter. */
  sender(id: string): this {
    this.#append(Buffer.from(id, "latin1"));
    return this;
  }

  str(value: string): this {
    this.#reserve(4 + (value.length <= SHORT_STRING ? value.length * 3 : Buffer.byteLength(value)));
    const length = this.#slab.write(value, this.#end + 4);
    this.#put(this.#end, length);
    this.#end += 4 + length;
    return this;
  }

  strings(values: readonly string[]): this {
    this.u32(values.length);
    for (const value of values) this.str(value);
    return this;
  }

  json(value: object): this {
    return this.str(JSON.stringify(value));
  }

  packet({ text, attachments }: Packet): this {
    this.str(text).u32(attachments.length);
    for (const attachment of attachments) this.bytes(attachment);
    return this;
  }

  /** Writes a `bytes` field that holds a packet. */
  nestedPacket(packet: Packet): this {
    const offset = this.#end - this.#start;
    this.u32(0).packet(packet);
    this.#putLength(this.#start + offset);
    return this;
  }

  /** Fills the `u32` at `at` with the number of bytes that follow it. */
  #putLength(at: number): void {
    this.#put(at, this.#end - at - 4);
  }

  /** Not `writeUInt32BE`, whose argument checks V8 would compile into every caller. */
  #put(at: number, value: number): void {
    const slab = this.#slab;
    slab[at] = value >>> 24;
    slab[at + 1] = value >>> 16;
    slab[at + 2] = value >>> 8;
    slab[at + 3] = value;
  }

  #append(bytes: Buffer): void {
    this.#reserve(bytes.length);
    this.#slab.set(bytes, this.#end);
    this.#end += bytes.length;
  }

  /** The bytes since `begin`. An oversized slab is not used again. */
  #take(): Buffer {
    const written = this.#slab.subarray(this.#start, this.#end);
    if (this.#slab.length > SLAB_BYTES) {
      this.#slab = Buffer.allocUnsafe(SLAB_BYTES);
      this.#end = 0;
    }
    return written;
  }

  #reserve(bytes: number): void {
    if (this.#end + bytes > this.#slab.length) this.#grow(bytes);
  }

  #grow(bytes: number): void {
    const written = this.#end - this.#start;
    const slab = Buffer.allocUnsafe(Math.max(SLAB_BYTES, 2 * written + bytes + 64));
    this.#slab.copy(slab, 0, this.#start, this.#end);
    this.#slab = slab;
    this.#start = 0;
    this.#end = written;
  }
}
