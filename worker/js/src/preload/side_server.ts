// Reports a Socket.IO server that listens beside the one which the node serves.

import type { Server } from "socket.io";
import { StarlingError, warningPrinter } from "../errors.js";
import { isBuiltIn } from "../hosts/socket_io.js";
import { ADAPTER } from "./settings.js";

const STOCK = "the node serves one Socket.IO server of this command, and this further one stays a stock server";
const CUT_OFF =
  `${STOCK}, whose adapter would miss the broadcasts of the first. Use --adapter keep, or give each process a ` +
  "starling command of its own";

/** Throws if the server would lose events silently. */
export function reportSideServer(io: Server): void {
  const isBypassed = ADAPTER === "listen" || ADAPTER === "replace";
  if (isBypassed && !isBuiltIn(io.sockets.adapter)) throw new StarlingError("unsupported", CUT_OFF);
  const message = `${STOCK}, which shares rooms only through its own adapter`;
  warningPrinter()(new StarlingError("unsupported", message));
}
