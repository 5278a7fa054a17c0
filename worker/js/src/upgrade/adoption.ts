// Hands the sessions that the workers hold over to the cluster, once every node and worker has been upgraded.

import type { Socket } from "socket.io";
import { admittedConnection } from "../engine/connection.js";
import { privateIdOf } from "../hosts/socket_io.js";
import type { Cluster } from "../link/cluster.js";
import { clearInterval, setInterval } from "../timers.js";
import type { LegacyRecovery } from "./legacy_recovery.js";
import { frames } from "../wire/outbound.js";

/** Each adoption makes a node write a record, so they are paced. */
const STEP_MS = 50;
const STEP_SOCKETS = 100;

export class Adoption {
  readonly #cluster: Cluster;
  readonly #recovery: LegacyRecovery;
  readonly #adopted: (socket: Socket) => void;
  readonly #waiting = new Set<Socket>();
  #timer: NodeJS.Timeout | undefined;

  constructor(cluster: Cluster, recovery: LegacyRecovery, adopted: (socket: Socket) => void) {
    this.#cluster = cluster;
    this.#recovery = recovery;
    this.#adopted = adopted;
  }

  add(socket: Socket): void {
    this.#waiting.add(socket);
    this.#timer ??= setInterval(() => this.#step(), STEP_MS).unref();
  }

  remove(socket: Socket): void {
    if (!this.#waiting.delete(socket) || this.#waiting.size > 0) return;
    clearInterval(this.#timer);
    this.#timer = undefined;
  }

  #step(): void {
    let left = this.#cluster.revised ? STEP_SOCKETS : 0;
    for (const socket of this.#waiting) {
      if (left === 0) return;
      const [connection, pid] = [admittedConnection(socket), privateIdOf(socket)];
      if (!connection || !pid || this.#recovery.awaitsReplay(connection)) continue;
      connection.link.send(frames.adopt(connection.conn, socket.nsp.name, pid));
      this.remove(socket);
      this.#adopted(socket);
      if (connection.sockets.every((other) => other.connected && !this.#waiting.has(other)))
        this.#recovery.untrack(socket);
      left--;
    }
  }
}
