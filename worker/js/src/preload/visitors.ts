// Gives each page request its visitor's address and scheme, which the node states in the header `Starling-Peer`.
//
// Invariant: the header counts only with this process's token, and the application never sees it.

import { timingSafeEqual } from "node:crypto";
import http, { type IncomingMessage, ServerResponse } from "node:http";
import { isIPv6, type Server, type Socket } from "node:net";
import { isBlocked } from "../engine/listeners.js";
import { isReplay } from "../engine/memory_socket.js";
import { type Address, asSeenAt } from "./binding.js";
import { intercept } from "./events.js";

const HEADER = "starling-peer";
const readHttp = (http as unknown as { _connectionListener: (this: Server, socket: Socket) => void })
  ._connectionListener;

export interface VisitorRules {
  readonly token: string;
  readonly requested: Address;
  /** Returns whether it has taken a request away from this server. `isForwarded` is set for one of a node. */
  reroute(event: string, args: unknown[], isForwarded: boolean): boolean;
}

/** The last request on each connection of a node, and its peer. */
const latest = new WeakMap<Socket, { request: IncomingMessage; peer: string }>();

export function receiveVisitors(server: Server, { token, requested, reroute }: VisitorRules): void {
  const secret = Buffer.from(token);
  /** The connections that the application's `connection` listeners get once the visitor is known. */
  const unannounced = new WeakSet<Socket>();
  intercept(server, (event, args) => {
    if (event === "connection") {
      const socket = args[0] as Socket;
      const listeners = server.listeners(event);
      if (listeners.length === 1 || !listeners.includes(readHttp) || isReplay(socket)) return false;
      unannounced.add(socket);
      readHttp.call(server, socket);
      return true;
    }
    if (event !== "request" && event !== "upgrade") return false;
    const [request, output] = args as [IncomingMessage, unknown];
    const { socket } = request;
    // The application may emit a request again, or one of its own making.
    if (!request.rawHeaders || !socket || isReplay(socket) || latest.get(socket)?.request === request) return false;
    const peer = takePeer(request, secret)?.replace(/^\S+/, (address) => asSeenAt(requested, address));
    if (peer) setPeer(request, peer);
    if (peer && isBlocked(server, socket.remoteAddress!)) socket.destroy();
    if (unannounced.delete(socket)) {
      // The listeners may decide by the address, so the node must not reuse the connection for another visitor.
      if (peer && output instanceof ServerResponse) output.shouldKeepAlive = false;
      for (const listener of server.rawListeners("connection"))
        if (listener !== readHttp) listener.call(server, socket);
    }
    return (Boolean(peer) && !socket.writable) || reroute(event, args, Boolean(peer));
  });
}

/** Removes the header, and returns its address and scheme. */
function takePeer({ headers, rawHeaders }: IncomingMessage, secret: Buffer): string | undefined {
  const value = headers[HEADER];
  if (typeof value !== "string") return undefined;
  delete headers[HEADER];
  // Node.js keeps the number of raw headers apart, so the entry must stay.
  const index = rawHeaders.lastIndexOf(value);
  if (index >= 0) rawHeaders[index] = "";
  const token = Buffer.from(value.slice(0, secret.length));
  return token.length === secret.length && timingSafeEqual(token, secret) ? value.slice(secret.length + 1) : undefined;
}

function setPeer(request: IncomingMessage, peer: string): void {
  const { socket } = request;
  const before = latest.get(socket);
  latest.set(socket, { request, peer });
  if (before?.peer === peer) return;
  // The handler of the previous request may read its address after the response.
  if (before) before.request.socket = Object.create(socket, propertiesOf(before.peer)) as Socket;
  Object.defineProperties(socket, propertiesOf(peer));
}

function propertiesOf(peer: string): PropertyDescriptorMap {
  const [remoteAddress = "", scheme] = peer.split(" ");
  const remoteFamily = isIPv6(remoteAddress) ? "IPv6" : "IPv4";
  return Object.getOwnPropertyDescriptors({ remoteAddress, remoteFamily, encrypted: scheme === "https" || undefined });
}
