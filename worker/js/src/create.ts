// Checks a server and the options, and makes the server a worker that has not linked yet.

import type { Server } from "socket.io";
import { checkEngine, checkGuards } from "./engine/bind.js";
import { StarlingError, warningPrinter } from "./errors.js";
import { checkInternals, serverInternals } from "./internals.js";
import { seedsOf } from "./link/address.js";
import { adoptParser } from "./parser.js";
import { supervised } from "./preload/supervised.js";
import type { StarlingOptions } from "./types.js";
import { Worker } from "./worker.js";

/** A registered symbol, because an application may load both the ES module and the CommonJS build. */
const IN_USE = Symbol.for("starling-worker.in-use");
/** socket.io's default for `maxDisconnectionDuration`. */
const RECOVERY_MS = 120_000;

export function createWorker(io: Server, options: StarlingOptions): Worker {
  return supervised(io, options, build);
}

function build(io: Server, options: StarlingOptions): Worker {
  checkInternals(io);
  const seeds = seedsOf(options);
  checkEngine(io.engine);
  if (IN_USE in io) throw new StarlingError("invalid_argument", "useStarling was already called for this server");
  checkPort(options.httpPort);
  checkGuards(io, io.engine, { ...options, report: options.onWarning ?? warningPrinter() });
  adoptParser(io);
  if (options.recover) enableRecovery(io);
  Object.defineProperty(io, IN_USE, { value: true });
  return new Worker(io, seeds, options);
}

function checkPort(port: number | undefined): void {
  if (port === undefined || (Number.isInteger(port) && port > 0 && port < 65536)) return;
  throw new StarlingError("invalid_argument", `httpPort must be a port number, but is ${JSON.stringify(port)}`);
}

/** socket.io reads the option at each use. The application may share its object of options, so that is copied. */
function enableRecovery(io: Server): void {
  const server = serverInternals(io);
  const { maxDisconnectionDuration = RECOVERY_MS } = server.opts.connectionStateRecovery || {};
  server.opts = { ...server.opts, connectionStateRecovery: { maxDisconnectionDuration, skipMiddlewares: false } };
}
