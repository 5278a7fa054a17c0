// Keeps a stopping process from disconnecting clients for good.
//
// An application may disconnect all its sockets on SIGTERM. In a cluster that would reach every user, and a client that
// the server has disconnected never reconnects. After the stop signal, a disconnect that names no room therefore closes
// only the transports of this process.

import type { BroadcastOptions } from "socket.io-adapter";
import { type Report, StarlingError } from "../errors.js";

const MESSAGE =
  "this process has received its stop signal, so it disconnects only its own clients, and not those of other processes";

export class StopDisconnects {
  #hasSignal = (): boolean => false;
  /** The ids of other processes' sockets that a namespace-wide `fetchSockets` has returned since the stop signal. */
  readonly #listed = new Set<string>();
  readonly #report: Report;
  #hasReported = false;
  #isFinal = false;

  constructor(report: Report) {
    this.#report = report;
  }

  applyWhile(hasSignal: () => boolean): void {
    this.#hasSignal = hasSignal;
  }

  /** Whether a socket that is disconnected now only loses its transport, so that its client reconnects. */
  get closesTransport(): boolean {
    return !this.#isFinal && this.#hasSignal();
  }

  /** Runs disconnects after which the clients must not reconnect. */
  runAsFinal<T>(disconnect: () => T): T {
    const wasFinal = this.#isFinal;
    this.#isFinal = true;
    try {
      return disconnect();
    } finally {
      this.#isFinal = wasFinal;
    }
  }

  /**
   * Records the start of a `fetchSockets` call. Pass the remote sockets of its result to the returned function, so that
   * `covers` recognizes an application that then disconnects them one by one.
   */
  beginFetch({ rooms }: BroadcastOptions): (remote: unknown[]) => void {
    if (rooms.size > 0 || !this.#hasSignal()) return () => {};
    return (remote) => (remote as { id: string }[]).forEach(({ id }) => this.#listed.add(id));
  }

  /** Whether a stopping process disconnects a whole namespace, or sockets that `fetchSockets` has listed for it. */
  covers({ rooms }: BroadcastOptions): boolean {
    return this.#hasSignal() && [...rooms].every((room) => this.#listed.has(room));
  }

  /** Reports once that a disconnect has left out the clients of other processes. */
  reportLimit(): void {
    if (!this.#hasReported) this.#report(new StarlingError("limited_to_process", MESSAGE));
    this.#hasReported = true;
  }
}
