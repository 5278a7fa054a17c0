// Starling serves only one of an application's Socket.IO servers, and a second one stays a stock server. This module
// checks that the second server misses no broadcasts, and that its rooms are not split between processes.

import type { Server } from "socket.io";
import { exitWith, StarlingError, warningPrinter } from "../errors.js";
import { isBuiltIn } from "../hosts/socket_io.js";
import { until } from "../wait.js";
import { pathOf } from "./attachments.js";
import { hasAdapterPackage, isConfined } from "./reach.js";
import type { Requests } from "./requests.js";
import { ADAPTER, HAS_PEERS, LOCAL_SERVERS } from "./settings.js";

const STOCK = "the node serves one Socket.IO server of this command, so a second Socket.IO server stays a stock server";
const CUT_OFF =
  `${STOCK}, whose adapter would miss the broadcasts of the first. Use --adapter keep, or give each process a ` +
  "starling command of its own";
/**
 * How long to wait for the application to give its second Socket.IO server an adapter. If it has loaded an adapter's
 * package, up to `LONG_WAIT_MS` are first spent waiting for either server to get one.
 */
const WAIT_MS = 3000;
const LONG_WAIT_MS = 30_000;

let checks: Promise<unknown> = Promise.resolve();

/** Resolves when all checks that `checkSideServer` has started so far have finished. */
export const sideServerChecks = () => checks;

/**
 * Throws if a second Socket.IO server has an adapter while `--adapter` makes the worker bypass adapters, because that
 * server would no longer receive the worker's broadcasts.
 */
export function requireBroadcasts(io: Server): void {
  const isBypassed = ADAPTER === "listen" || ADAPTER === "replace";
  if (isBypassed && !isBuiltIn(io.sockets.adapter)) throw new StarlingError("unsupported", CUT_OFF);
}

/**
 * Reports a second Socket.IO server to the supervisor, and reports a problem if its rooms would be split between
 * processes. `main` is the worker's server, if that is in this process.
 */
export function checkSideServer(io: Server, main: Server | undefined, requests: Requests): void {
  const path = normalize(pathOf(io) ?? "socket.io");
  if (HAS_PEERS) void requests.furtherServer(path);
  if (LOCAL_SERVERS.map(normalize).includes(path)) return;
  warningPrinter()(new StarlingError("unsupported", `${STOCK}, at ${path}`));
  if (!HAS_PEERS || ADAPTER === "keep") return;
  const hasAdapter = ({ sockets }: Server) => !isBuiltIn(sockets.adapter);
  const check = async () => {
    if (hasAdapterPackage()) await until(() => hasAdapter(io) || hasAdapter(main ?? io), LONG_WAIT_MS);
    await until(() => hasAdapter(io), WAIT_MS);
    if (!isConfined(io.sockets.adapter)) return;
    await requests.object(
      `the rooms of the second Socket.IO server, at ${path}, would be split between processes: make it a namespace, ` +
        `give it an adapter such as that for Redis, or accept that with --local-server ${path}`,
    );
  };
  checks = Promise.all([checks, check().catch(exitWith)]).then(() => {});
}

function normalize(path: string): string {
  return `/${path.replace(/^\/+|\/+$/g, "")}`;
}
