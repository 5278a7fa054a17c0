// The connection to the supervisor of `starling run`. node/src/app/supervisor/control.rs describes its lines.

import * as cluster from "node:cluster";
import { connect, type Socket } from "node:net";
import { createInterface } from "node:readline";
import type { Settings } from "./options.js";
import type { Run } from "./run.js";

export class Control {
  readonly #socket: Socket;
  readonly #identity: { token: string; worker: string; pid: number | undefined };
  /** The announcements that the supervisor has not accepted yet, oldest first. */
  readonly #waiting: (() => void)[] = [];

  constructor({ port, token }: Run["control"], worker: string, drain: (window: number) => Promise<void>) {
    // The primary of a cluster would replace a process that got the signal alone.
    this.#identity = { token, worker, pid: (cluster as { isWorker?: boolean }).isWorker ? undefined : process.pid };
    const socket = (this.#socket = connect(port, "127.0.0.1"));
    createInterface(socket)
      .on("line", (line) => {
        const [verb, window] = line.split(" ");
        if (verb === "accepted") this.#waiting.shift()?.();
        if (verb === "drain") void drain(Number(window)).finally(() => socket.write("drained\n"));
        if (this.#waiting.length === 0) socket.unref();
      })
      .on("error", () => {});
    // The supervisor is gone. Its guard kills the process group, but this process may have left that.
    socket.on("error", () => {}).on("close", () => process.kill(process.pid, "SIGKILL"));
  }

  /** Resolves when the node has adopted the settings. */
  announce(settings: Settings): Promise<void> {
    this.#socket.ref().write(`${JSON.stringify({ ...this.#identity, settings })}\n`);
    return new Promise((resolve) => this.#waiting.push(resolve));
  }
}
