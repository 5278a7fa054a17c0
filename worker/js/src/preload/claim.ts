// Requests from the supervisor whether this process is the application. See node/src/app/supervisor/claims.rs.

import cluster from "node:cluster";
import { connect, type Socket } from "node:net";
import { basename } from "node:path";
import { createInterface } from "node:readline";

/** Programs that start an application and are never one. Any other only delays the first start of its child. */
const LAUNCHERS =
  /^(npm|npx|pnpm|yarn|corepack|nodemon|tsx|ts-node|tsnd|babel-node|cross-env|dotenvx?|env-cmd|nest|pm2|concurrently|run-[ps])\b/;

export interface ClaimRequest {
  strength: "guess" | "intent" | "nested" | "serving";
  /** The port that the server has requested. */
  port?: number | undefined;
  isWorker?: boolean;
  /** The address and the token of a server without Socket.IO. */
  pages?: [string, string] | undefined;
}

export class Claim {
  /** Whether the Node.js program that has started this one may be the application. */
  readonly isNested: boolean;
  readonly #control: { port: number; token: string };
  readonly #family = cluster.isWorker ? process.ppid : process.pid;
  readonly #waiting: ((isGranted: boolean) => void)[] = [];
  #socket: Socket | undefined;

  constructor(control: { port: number; token: string }, env: NodeJS.ProcessEnv) {
    this.#control = control;
    this.isNested = Number(env.STARLING_RUN_ANCESTOR ?? this.#family) !== this.#family;
    const isLauncher = LAUNCHERS.test(basename(process.argv[1] ?? "")) || process.execArgv.includes("--watch");
    if (!isLauncher) env.STARLING_RUN_ANCESTOR ??= String(this.#family);
  }

  /** Claims the visitors for a server that does not listen yet, unless this process has made a claim. */
  intend(): void {
    if (!this.#socket) void this.request({ strength: "intent" });
  }

  /** Replaces this process's earlier claim. Resolves to whether it is granted. */
  request({ strength, port, isWorker: is_worker, pages }: ClaimRequest): Promise<boolean> {
    const socket = (this.#socket ??= this.#connect(this.#control.port));
    if (socket.destroyed) return Promise.resolve(false);
    const claim = { family: this.#family, port: cluster.isWorker ? port : undefined, strength };
    socket.ref().write(`${JSON.stringify({ token: this.#control.token, claim, is_worker, pages })}\n`);
    return new Promise((resolve) => this.#waiting.push(resolve));
  }

  #connect(port: number): Socket {
    const socket = connect({ port, host: "127.0.0.1", noDelay: true });
    createInterface(socket)
      .on("line", (line) => {
        this.#waiting.shift()?.(line === "granted");
        if (this.#waiting.length === 0) socket.unref();
      })
      .on("error", () => {});
    // A program that has outlived the application is on its own.
    return socket.on("error", () => {}).on("close", () => this.#waiting.splice(0).forEach((reply) => reply(false)));
  }
}
