// Runs a Socket.IO application behind a Starling cluster.

import type { Server } from "socket.io";
import { StarlingError } from "./errors.js";
import { checkInternals } from "./internals.js";
import { adoptParser } from "./parser.js";
import type { Starling, StarlingOptions } from "./types.js";
import { Worker } from "./worker.js";

export { type ErrorCode, StarlingError } from "./errors.js";
export type {
  HistoryEvent,
  HistoryPage,
  HistoryQuery,
  HistoryRange,
  JoinResult,
  Starling,
  StarlingOptions,
} from "./types.js";

const CONNECT_TIMEOUT_MS = 30_000;
/** A registered symbol, because an application may load both the ES module and the CommonJS build. */
const IN_USE = Symbol.for("starling-worker.in-use");

/**
 * Makes `io` a worker of the cluster at `options.url`: clients connect to the nodes, and the handlers of `io` serve
 * them.
 * Resolves when the worker is linked. After that it reconnects by itself until `close()` or `io.close()`.
 */
export async function useStarling(io: Server, options: StarlingOptions): Promise<Starling> {
  checkInternals(io);
  const url = URL.canParse(options?.url) ? new URL(options.url) : undefined;
  if (url?.protocol !== "http:" && url?.protocol !== "https:") {
    throw new StarlingError("invalid_argument", "url must be a node's admin address, such as http://127.0.0.1:3001");
  }
  if (IN_USE in io) throw new StarlingError("invalid_argument", "useStarling was already called for this server");
  adoptParser(io);
  Object.defineProperty(io, IN_USE, { value: true });
  const worker = new Worker(io, url, options);
  await worker.start(options.connectTimeout ?? CONNECT_TIMEOUT_MS, options.ready);
  return worker;
}
