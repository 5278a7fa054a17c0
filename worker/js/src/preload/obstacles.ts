// Finds what keeps a Socket.IO server from being a worker that admits and serves the same clients as before.
//
// Each reason completes the sentence "the application serves as a stock server, because ...".

import http from "node:http";
import type { Server as NetServer } from "node:net";
import { Server as TlsServer } from "node:tls";
import type { Server } from "socket.io";

export const OWN_ENGINE = "it binds its own engine with io.bind";
export const MICRO_WEBSOCKETS = "it serves with uWebSockets.js";
export const OWN_DISTRIBUTOR = "the primary of its cluster has its own connection listener";
export const SEVERAL_SERVERS = "its Socket.IO server is attached to several HTTP servers";

/** A Socket.IO server on an HTTP server. */
export interface Attachment {
  readonly io: Server;
  /** Undefined for a socket.io in a bundle. */
  readonly version?: string;
}

export function isTooOld(version: string): boolean {
  const [major = 0, minor = 0] = version.split(".").map(Number);
  return major < 4 || (major === 4 && minor < 6);
}

export function obstacleInServer(server: NetServer): string | undefined {
  const { _connectionListener: readHttp } = http as unknown as { _connectionListener: () => void };
  if (server instanceof TlsServer) return "it serves HTTPS";
  if (!(server instanceof http.Server)) return "its server is not one of node:http";
  if (!server.listeners("connection").includes(readHttp))
    return "it reads each connection before its HTTP server does, as for the PROXY protocol";
  if (Number.isFinite(server.maxConnections) && server.maxConnections > 0)
    return "its server.maxConnections would not count the node's clients";
  return undefined;
}

/** The reason for a server that listens without having requested a TCP port. */
export function obstacleInListener(server: NetServer): string {
  return typeof server.address() === "string"
    ? "it listens on a Unix socket"
    : "it listens on a descriptor that it has not opened";
}

export async function obstacleInSocketIo({ io, version }: Attachment): Promise<string | undefined> {
  if (version && (isTooOld(version) || !version.startsWith("4.")))
    return `it has socket.io ${version}, and a worker needs version 4, from 4.6`;
  const { hasUnknownFormat } = await import("../parser.js");
  if (hasUnknownFormat(io)) return "it has a custom parser";
  if (io.engine.opts.transports?.includes("webtransport")) return "it accepts WebTransport";
  return undefined;
}
