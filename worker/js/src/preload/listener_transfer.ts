// Passes the socket on which a server listens to the supervisor, so that its port stays open until the node accepts there.
//
// Invariant: the descriptor leaves only when the supervisor reads. In an unread message, it would keep the port taken.

import cluster from "node:cluster";
import { once } from "node:events";
import type { Server } from "node:net";
import { descriptorChannel } from "../hosts/node.js";
import { atMost } from "../wait.js";

const GREETING_MS = 2000;

export class ListenerTransfer {
  readonly #name: string | undefined;
  readonly #token: string;
  #end: (() => Promise<unknown>) | undefined;

  constructor(env: NodeJS.ProcessEnv) {
    // The socket of a cluster's child belongs to its primary.
    this.#name = cluster.isWorker ? undefined : env.STARLING_RUN_TRANSFER;
    this.#token = env.STARLING_RUN!.split(":")[1]!;
  }

  /** Resolves when the supervisor has the socket, or cannot get it. */
  async begin(server: Server): Promise<void> {
    await this.end();
    if (!this.#name) return;
    try {
      const channel = descriptorChannel();
      const socket = channel.socket.on("error", () => {}).connect(`\0${this.#name}`);
      const closed = new Promise((resolve) => socket.once("close", resolve));
      const reply = () => Promise.race([once(socket, "data"), closed]);
      await atMost(GREETING_MS, reply());
      if (socket.bytesRead === 0 || !server.listening || !channel.send(this.#token, server)) return void socket.destroy();
      this.#end = () => (socket.end(), closed);
      await reply();
    } catch {
      // The node then opens the port anew.
    }
  }

  /** Resolves when the supervisor has closed the socket, unless the node has adopted it. */
  async end(): Promise<void> {
    const end = this.#end;
    this.#end = undefined;
    await end?.();
  }
}
