// Checks a server and the options, and makes the server a worker that has not linked yet.

import type { Server } from "socket.io";
import { StarlingError } from "./errors.js";
import { checkInternals } from "./internals.js";
import { seedOf } from "./link/address.js";
import { adoptParser } from "./parser.js";
import type { StarlingOptions } from "./types.js";
import { Worker } from "./worker.js";

/** A registered symbol, because an application may load both the ES module and the CommonJS build. */
const IN_USE = Symbol.for("starling-worker.in-use");

export function createWorker(io: Server, options: StarlingOptions): Worker {
  checkInternals(io);
  const url = seedOf(options);
  if (IN_USE in io) throw new StarlingError("invalid_argument", "useStarling was already called for this server");
  adoptParser(io);
  Object.defineProperty(io, IN_USE, { value: true });
  return new Worker(io, url, options);
}
