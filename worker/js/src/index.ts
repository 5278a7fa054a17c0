// Runs a Socket.IO application behind a Starling cluster.

import type { Server } from "socket.io";
import { createWorker } from "./create.js";
import type { Starling, StarlingOptions } from "./types.js";

export { type ErrorCode, StarlingError } from "./errors.js";
export type {
  Count,
  CountOptions,
  PresenceOptions,
  PresencePage,
  PresentUser,
  Status,
  StatusHandler,
} from "./presence/types.js";
export type {
  HistoryEvent,
  HistoryPage,
  HistoryPosition,
  HistoryQuery,
  HistoryRange,
  JoinOptions,
  JoinResult,
  Starling,
  StarlingOptions,
  TlsOptions,
} from "./types.js";

/**
 * Makes `io` a worker of the cluster at `options.url`: clients connect to the nodes, and the handlers of `io` serve
 * them.
 * Resolves when the worker is linked. After that it reconnects by itself until `close()` or `io.close()`.
 */
export async function useStarling(io: Server, options: StarlingOptions = {}): Promise<Starling> {
  const worker = createWorker(io, options);
  await worker.start(options.connectTimeout, options.ready);
  return worker;
}
