// Keeps what an application sends before its worker has linked, as a Redis client queues commands. It concerns the
// clients of other processes, the sessions that await recovery, and the stored and retained events.
//
// A server that does not listen yet may never become a worker. Its operations therefore run as on a stock server, and
// the worker repeats them. From `listen` on they wait instead, and so do queries.
//
// Invariant: the kept operations reach the nodes in their order, before any later one and before the first client.

import type { Namespace, Server } from "socket.io";
import type { Adapter } from "socket.io-adapter";
import { messageOf, StarlingError, warningPrinter } from "../errors.js";
import { interceptOperations } from "../hosts/socket_io.js";
import { until } from "../wait.js";
import { snapshot } from "./snapshot.js";

const BYTES_MAX = 32 * 1024 * 1024;
/** An estimate of the memory that an operation takes without its payload. */
const OPERATION_BYTES = 512;
const COMMANDS = ["broadcast", "addSockets", "delSockets", "disconnectSockets", "serverSideEmit"] as const;
const QUERIES = ["fetchSockets", "sockets", "serverCount"] as const;
const METHODS = [...COMMANDS, ...QUERIES, "broadcastWithAck"] as const;
/** The methods whose first argument has the application's data. */
const WITH_PAYLOAD = ["broadcast", "broadcastWithAck", "serverSideEmit"];

type Method = (typeof METHODS)[number];

/** Whether an operation runs now, now and again on the worker, or only once it is known whether there is a worker. */
export type Treatment = "run" | "repeat" | "wait";

interface Kept {
  hasRun: boolean;
  run(): void;
}

export class EarlyOperations {
  readonly #treatmentOf: (io: Server) => Treatment;
  readonly #queues = new WeakMap<Server, Queue>();
  readonly #linked = new WeakSet<Server>();

  constructor(treatmentOf: (io: Server) => Treatment) {
    this.#treatmentOf = treatmentOf;
  }

  /** Begins to keep the operations of a server, given its main namespace. */
  watch(namespace: Namespace): void {
    const io = namespace.server;
    if (this.#queues.has(io) || this.#linked.has(io)) return;
    this.#queues.set(io, new Queue(() => (this.#linked.has(io) ? "run" : this.#treatmentOf(io))));
    interceptOperations(namespace, (adapter) => this.#queues.get(adapter.nsp?.server)?.standInFor(adapter));
  }

  /** Sends the operations of a server whose worker has linked, and keeps no more. */
  linked(io: Server): void {
    const queue = this.#queues.get(io);
    this.#linked.add(io);
    this.#queues.delete(io);
    queue?.release(true);
  }
}

class Queue {
  readonly #treatment: () => Treatment;
  readonly #report = warningPrinter();
  #kept: Kept[] = [];
  #bytes = 0;
  #dropped = 0;
  #isWaiting = false;
  /** Whether the server has had clients without a worker, as one with an engine of its own has. */
  #isStock = false;

  constructor(treatment: () => Treatment) {
    this.#treatment = treatment;
  }

  /** An object with the adapter's operations, which go through this queue. */
  standInFor(adapter: Adapter): object | undefined {
    const treatment = this.#isWaiting ? "wait" : this.#treatment();
    if (treatment === "repeat" && !this.#isStock && adapter.nsp.sockets.size > 0) {
      this.#isStock = true;
      this.release(false);
    }
    if (treatment === "run" || (treatment === "repeat" && this.#isStock)) return undefined;
    const issuer = (method: Method) => [method, (...args: unknown[]) => this.#issue(adapter, method, args)];
    return { nsp: adapter.nsp, ...Object.fromEntries(METHODS.map(issuer)) };
  }

  release(isWorker: boolean): void {
    const [kept, dropped] = [this.#kept, isWorker || this.#isWaiting ? this.#dropped : 0];
    [this.#kept, this.#bytes, this.#dropped, this.#isWaiting] = [[], 0, 0, false];
    process.off("exit", this.#reportExit);
    for (const operation of kept) if (isWorker || !operation.hasRun) operation.run();
    if (dropped === 0) return;
    const message = `${dropped} operations from before the first link were dropped, because 32 MiB were waiting`;
    this.#report(new StarlingError("overflow", message));
  }

  #issue(adapter: Adapter, method: Method, args: unknown[]): unknown {
    const call = (given: unknown[]): unknown => Reflect.apply(adapter[method], adapter, given);
    const treatment = this.#isWaiting ? "wait" : this.#treatment();
    if (treatment === "run" || (treatment === "repeat" && expectsReply(method, args))) return call(args);
    if (treatment === "wait") this.#beginWait();
    if ((QUERIES as readonly string[]).includes(method)) {
      return new Promise((resolve) => {
        const run = () => resolve(call(args));
        if (!this.#keep({ hasRun: false, run }, 0)) run();
      });
    }
    const { copy, bytes } = WITH_PAYLOAD.includes(method) ? snapshot(args[0]) : { copy: args[0], bytes: 0 };
    const kept = [copy, ...args.slice(1)];
    const result = treatment === "repeat" ? call(args) : undefined;
    this.#keep({ hasRun: treatment === "repeat", run: () => this.#attempt(() => call(kept)) }, bytes);
    return result;
  }

  #keep(operation: Kept, payloadBytes: number): boolean {
    const bytes = this.#bytes + OPERATION_BYTES + payloadBytes;
    if (bytes > BYTES_MAX) {
      this.#dropped++;
      return false;
    }
    this.#bytes = bytes;
    this.#kept.push(operation);
    return true;
  }

  /** A server that turns out to stay a stock server runs the operations that have waited. */
  #beginWait(): void {
    if (this.#isWaiting) return;
    this.#isWaiting = true;
    process.on("exit", this.#reportExit);
    void until(() => this.#treatment() !== "wait", Infinity).then(() => this.release(false));
  }

  /** The caller has returned, and so cannot catch the error for a payload that has no encoding. */
  #attempt(operation: () => unknown): void {
    try {
      operation();
    } catch (cause) {
      const message = `an operation from before the first link has failed: ${messageOf(cause)}`;
      this.#report(new StarlingError("invalid_argument", message, { cause }));
    }
  }

  readonly #reportExit = (): void => {
    console.error(`StarlingWarning: ${this.#kept.length} operations are lost: the process ends before its first link`);
  };
}

function expectsReply(method: Method, [first]: unknown[]): boolean {
  if (method === "serverSideEmit") return typeof (first as unknown[]).at(-1) === "function";
  return !(COMMANDS as readonly string[]).includes(method);
}
