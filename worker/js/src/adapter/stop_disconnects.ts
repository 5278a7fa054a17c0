// Keeps a stopping process from disconnecting the clients of other processes.
//
// An application that was written for one process may disconnect all its sockets on SIGTERM. In a cluster that would
// reach every user, and a client that the server has disconnected never reconnects.

import type { BroadcastOptions } from "socket.io-adapter";
import { type Report, StarlingError } from "../errors.js";

const MESSAGE =
  "this process has received its stop signal, so it disconnects only its own clients, and not those of other processes";

export class StopDisconnects {
  /** Whether the process has received its stop signal, and its application has no adapter. */
  #applies = (): boolean => false;
  /** The ids of other processes' sockets that a namespace-wide `fetchSockets` has returned since the stop signal. */
  readonly #listed = new Set<string>();
  readonly #report: Report;
  #hasReported = false;

  constructor(report: Report) {
    this.#report = report;
  }

  applyWhile(condition: () => boolean): void {
    this.#applies = condition;
  }

  /**
   * Records the start of a `fetchSockets` call. Pass the remote sockets of its result to the returned function, so that
   * `isLocal` recognizes an application that then disconnects them one by one.
   */
  beginFetch({ rooms }: BroadcastOptions): (remote: unknown[]) => void {
    if (rooms.size > 0 || !this.#applies()) return () => {};
    return (remote) => (remote as { id: string }[]).forEach(({ id }) => this.#listed.add(id));
  }

  /**
   * Whether a disconnect must be limited to this process's sockets. That is so if a stopping application without an
   * adapter disconnects the whole namespace, or the sockets that `fetchSockets` has listed for it.
   */
  isLocal({ rooms }: BroadcastOptions, hasPeers: boolean): boolean {
    if (!this.#applies() || ![...rooms].every((room) => this.#listed.has(room))) return false;
    if (hasPeers && !this.#hasReported) this.#report(new StarlingError("limited_to_process", MESSAGE));
    this.#hasReported ||= hasPeers;
    return true;
  }
}
