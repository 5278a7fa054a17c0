// The rooms of the operations that the backlog has dropped, so that a node that lacks them closes only their members.
//
// Invariant: every dropped operation after the position `after` shows here, if another worker's client could miss it.

import { AFTER, FOR_REPLAY, frames, LOCAL, markResent, type Notices } from "../wire/outbound.js";
import { type Reader, Splitter } from "../wire/reader.js";

const KIND = { broadcast: 73, broadcastAck: 74, publish: 78 };
/** The size of a notice without its names. */
const NOTICE_BYTES = 40;

interface Loss {
  namespace: string;
  /** One room, or none for the whole namespace. */
  rooms: string[];
  /** That of its last operation. */
  position: number;
}

export class Losses {
  readonly #bytesMax: number;
  readonly #losses = new Map<string, Loss>();
  #bytes = 0;
  #after = 0;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  /**
   * Records the rooms that the operations dropped from the resend backlog have addressed. `run` holds those operations
   * as encoded by `frames.at`, possibly with AFTER frames between them.
   */
  add(run: Buffer): void {
    const splitter = new Splitter();
    splitter.push(run);
    for (let numbering; (numbering = splitter.next()); ) {
      if (numbering.u8() === AFTER) continue;
      const position = numbering.u64();
      const target = targetOf(splitter.next()!);
      if (!target) continue;
      const { namespace, rooms } = target;
      if (rooms.length === 0) this.#insert(namespace, { namespace, rooms, position });
      for (const room of rooms) this.#insert(`${namespace}\0${room}`, { namespace, rooms: [room], position });
    }
    while (this.#bytes > this.#bytesMax) {
      const positions = Float64Array.from(this.#losses.values(), (loss) => loss.position).sort();
      this.forget(positions[positions.length >> 1]!);
    }
  }

  /** Forgets the operations up to a position. */
  forget(position: number): void {
    this.#after = Math.max(this.#after, position);
    for (const [key, loss] of this.#losses) {
      if (loss.position > position) continue;
      this.#losses.delete(key);
      this.#bytes -= sizeOf(key);
    }
  }

  /** The notices for a node that has confirmed this position. A node that does not know notices ignores them. */
  since(confirmed: number): { notices: Notices; run: Buffer } {
    const missed = [...this.#losses.values()].filter(({ position }) => position > confirmed);
    const numbered = missed.map((loss) => frames.at(loss.position, frames.bulkLeave({ ...loss, except: [] }, 0, [])));
    return { notices: { after: this.#after, count: missed.length }, run: markResent(Buffer.concat(numbered)) };
  }

  #insert(key: string, loss: Loss): void {
    if (!this.#losses.has(key)) this.#bytes += sizeOf(key);
    this.#losses.set(key, loss);
  }
}

function sizeOf(key: string): number {
  return NOTICE_BYTES + Buffer.byteLength(key);
}

/** Undefined for an operation that concerns only this worker's sockets. */
function targetOf(frame: Reader): { namespace: string; rooms: string[] } | undefined {
  const kind = frame.u8();
  if (kind < KIND.broadcast || kind > KIND.publish) return undefined;
  if (kind === KIND.publish) frame.u32();
  if (kind === KIND.publish || kind === KIND.broadcastAck) frame.u64();
  const target = { namespace: frame.str(), rooms: kind === KIND.publish ? [frame.str()] : frame.strings() };
  frame.strings();
  const flags = frame.u8();
  if (flags & FOR_REPLAY && target.rooms[0] === "") target.rooms = [];
  return flags & LOCAL ? undefined : target;
}
