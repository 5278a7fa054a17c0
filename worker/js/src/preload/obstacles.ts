// Finds what keeps a Socket.IO server from being a worker that admits and serves the same clients as before.
//
// Each reason completes the sentence "the application serves as a stock server, because ...".

import http from "node:http";
import { createRequire } from "node:module";
import type { Server as NetServer } from "node:net";
import { Server as TlsServer } from "node:tls";
import type { Server } from "socket.io";
import { IN_USE } from "../hosting.js";
import { missingInNode, readHttp } from "../hosts/node.js";
import { hasEngineListener, missingInEngine, missingInServer, missingInSocket } from "../hosts/socket_io.js";
import { obstacleInTls } from "./https.js";
import { OLD_NODE } from "./stock_process.js";

export const OWN_ENGINE = "it binds its own engine with io.bind";
export const MICRO_WEBSOCKETS = "it serves with uWebSockets.js";
export const OWN_DISTRIBUTOR = "the primary of its cluster has its own connection listener";
export const SEVERAL_SERVERS = "its Socket.IO server is attached to several HTTP servers";
export const BUNDLED = "it bundles Engine.IO without a socket.io of version 4, from 4.6";

const ENGINE_IO = /[\\/]engine\.io[\\/]/;

/** A Socket.IO server on an HTTP server. */
export interface Attachment {
  readonly io: Server;
  /** Undefined for a socket.io in a bundle. */
  readonly version?: string | undefined;
}

export function isTooOld(version: string): boolean {
  const [major = 0, minor = 0] = version.split(".").map(Number);
  return major < 4 || (major === 4 && minor < 6);
}

/** Whether an Engine.IO server is attached although the process has not loaded that package from its own files. */
export function hasBundledEngine(server: NetServer): boolean {
  const isLoaded = () => Object.keys(createRequire(process.execPath).cache).some((name) => ENGINE_IO.test(name));
  return hasEngineListener(server) && !isLoaded();
}

export function obstacleInNode(): string | undefined {
  return lack(`Node.js ${process.versions.node}`, missingInNode());
}

export function obstacleInServer(server: NetServer): string | undefined {
  if (Number.isFinite(server.maxConnections) && server.maxConnections > 0)
    return "its server.maxConnections would not count the node's clients";
  if (server instanceof TlsServer) return obstacleInTls(server);
  if (!(server instanceof http.Server)) return "its server is not one of node:http";
  if (!server.listeners("connection").includes(readHttp))
    return "it reads each connection before its HTTP server does, as for the PROXY protocol";
  return undefined;
}

/** As `obstacleInServer`, for a server that hands its connections to other processes, or gets them from one. */
export function obstacleInHandoff(server: NetServer): string | undefined {
  return server instanceof TlsServer ? "it serves HTTPS in a sticky cluster" : obstacleInServer(server);
}

/** The reason for a server that listens without having requested a TCP port. */
export function obstacleInListener(server: NetServer): string {
  return typeof server.address() === "string"
    ? "it listens on a Unix socket"
    : "it listens on a descriptor that it has not opened";
}

export async function obstacleInSocketIo({ io, version }: Attachment): Promise<string | undefined> {
  if (version && !version.startsWith("4.")) return `it has socket.io ${version}, and a worker needs version 4, from 4.6`;
  if (version && isTooOld(version))
    return `it has socket.io ${version}, and a worker needs 4.6 or later: run \`npm update socket.io\``;
  if (!("canParse" in URL)) return OLD_NODE;
  const lacking = lack(version ? `socket.io ${version}` : "socket.io", await missingInSocketIo(io));
  if (lacking) return lacking;
  const { hasUnknownFormat } = await import("../parser.js");
  if (hasUnknownFormat(io)) return "it has a custom parser";
  if (io.engine.opts.transports?.includes("webtransport")) return "it accepts WebTransport";
  return undefined;
}

/** A server that is a worker already has made these checks itself. */
async function missingInSocketIo(io: Server): Promise<string[]> {
  if (IN_USE in io) return [];
  const missing = [...missingInServer(io), ...missingInEngine(io.engine)];
  return missing.length > 0 ? missing : missingInSocket(io);
}

function lack(host: string, missing: string[]): string | undefined {
  return missing.length > 0 ? `its ${host} lacks ${missing.join(", ")}, which this release of Starling uses` : undefined;
}
