// What a link needs from the way to its node, which is a socket of its own or the link to the process's own node.

import type { ErrorCode } from "../errors.js";

/** The worker stops waiting for a node that has been silent for this long: 1.5 s. */
export const SUSPECT_TICKS = 6;

export interface TransportListener {
  read(chunk: Buffer): void;
  responsivenessChanged(): void;
  /** Volatile frames have been dropped. */
  dropped(count: number): void;
  /** The listener must destroy the transport. */
  failed(code: ErrorCode, reason: string): void;
  /** The last call. */
  ended(): void;
  /** The process is exiting, and the kernel has not taken all output. */
  abandoned(): void;
}

export interface Transport {
  readonly isCarried: boolean;
  /** Whether the transport has not ended. It can end before `start`. */
  readonly isOpen: boolean;
  readonly responsive: boolean;
  /** The tick of the node's last sign of life. */
  readonly lastSign: number;
  /** The output that the kernel has not taken yet. */
  readonly bufferedBytes: number;
  start(listener: TransportListener): void;
  /** Takes the node's interval between pings. Absent if another node watches for its silence. */
  expectPings?(ms: number): void;
  /** Buffers whole frames. They are written within `holdMs` or, if that is 0, by the next `endIteration`. */
  send(frames: Buffer, volatile: boolean, holdMs: number): void;
  flush(): void;
  endIteration(): void;
  /** Passes the input that has arrived to the listener, without the event loop. A carried link gets it from its home. */
  readNow?(): void;
  /** Input stops for as long as any reader has paused it. */
  setPaused(reader: object, isPaused: boolean): void;
  /** Waits at least this long for a silent node. The carrier of a link decides that itself. */
  allowSilence?(ms: number): void;
  keepProcessAlive(isOn: boolean): void;
  /** Ends the transport after the frames that were sent. */
  end(): void;
  destroy(): void;
}
