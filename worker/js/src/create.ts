// Checks a server and the options, and makes the server a worker that has not linked yet.

import type { Server } from "socket.io";
import { checkEngine, checkGuards } from "./engine/bind.js";
import { StarlingError, warningPrinter } from "./errors.js";
import { IN_USE } from "./hosting.js";
import { requireMembers } from "./hosts/members.js";
import { missingInServer, optionsOf, setOptions } from "./hosts/socket_io.js";
import { seedsOf } from "./link/address.js";
import { adoptParser } from "./parser.js";
import { supervised } from "./preload/supervised.js";
import type { StarlingOptions } from "./types.js";
import { Worker } from "./worker.js";

/** socket.io's default for `maxDisconnectionDuration`. */
const RECOVERY_MS = 120_000;

export function createWorker(io: Server, options: StarlingOptions): Worker {
  return supervised(io, options, build);
}

function build(io: Server, options: StarlingOptions): Worker {
  requireMembers(missingInServer(io));
  const seeds = seedsOf(options);
  if (IN_USE in io) throw new StarlingError("invalid_argument", "useStarling was already called for this server");
  checkEngine(io.engine);
  checkPort(options.httpPort);
  checkGuards(io, io.engine, { ...options, report: options.onWarning ?? warningPrinter() });
  adoptParser(io);
  if (options.recover) enableRecovery(io);
  Object.defineProperty(io, IN_USE, { value: true, configurable: true });
  return new Worker(io, seeds, options);
}

function checkPort(port: number | undefined): void {
  if (port === undefined || (Number.isInteger(port) && port > 0 && port < 65536)) return;
  throw new StarlingError("invalid_argument", `httpPort must be a port number, but is ${JSON.stringify(port)}`);
}

/** socket.io reads the option at each use. The application may share its object of options, so that is copied. */
function enableRecovery(io: Server): void {
  const options = optionsOf(io);
  const { maxDisconnectionDuration = RECOVERY_MS } = options.connectionStateRecovery || {};
  setOptions(io, { ...options, connectionStateRecovery: { maxDisconnectionDuration, skipMiddlewares: false } });
}
