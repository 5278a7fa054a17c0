// Sends a server's listening socket to the supervisor, so that the port stays open until the node accepts on it.
//
// Invariant: the process sends the descriptor only once the supervisor is reading. A descriptor in an unread message
// would keep the port in use.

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
    // A `node:cluster` child transfers nothing, because its listening socket belongs to the primary.
    this.#name = cluster.isWorker ? undefined : env.STARLING_RUN_TRANSFER;
    this.#token = env.STARLING_RUN!.split(":")[1]!;
  }

  /** Sends the server's listening socket to the supervisor. Resolves when the supervisor has it, or cannot get it. */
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
      // The transfer is optional: without it, the node reopens the port.
    }
  }

  /**
   * Ends the transfer. Resolves when the supervisor has closed its copy of the listening socket. If the node has
   * adopted the socket, the node's copy stays open.
   */
  async end(): Promise<void> {
    const end = this.#end;
    this.#end = undefined;
    await end?.();
  }
}
