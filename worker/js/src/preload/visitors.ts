// Gives each page request its visitor's address and scheme, which the node states in the header `Starling-Peer`.
//
// Invariant: the header counts only with this process's token, and the application never sees it.

import { timingSafeEqual } from "node:crypto";
import http, { type IncomingMessage, ServerResponse } from "node:http";
import { type Server, type Socket } from "node:net";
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

/** The properties of a socket that describe its visitor. */
interface Peer {
  readonly remoteAddress: string;
  readonly remoteFamily: string;
  readonly encrypted: true | undefined;
}

/** The last request on each connection of a node, with its header and the peer in that. */
interface Visit {
  request: IncomingMessage;
  header: string;
  peer: Peer;
}

const visits = new WeakMap<Socket, Visit>();

export function receiveVisitors(server: Server, { token, requested, reroute }: VisitorRules): void {
  const secret = Buffer.from(token);
  /** Returns whether the request is from a node. A connection that has shown the token once is that of a node. */
  const identify = (request: IncomingMessage, last: Visit | undefined): boolean => {
    const header = takeHeader(request);
    if (header === undefined || !(last ? header.startsWith(token) : hasSecret(header, secret))) return false;
    if (last?.header === header) last.request = request;
    else setPeer({ request, header, peer: peerIn(header, requested) }, last);
    return true;
  };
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
    const last = visits.get(socket);
    if (!request.rawHeaders || !socket || isReplay(socket) || last?.request === request) return false;
    const isForwarded = identify(request, last);
    if (isForwarded && isBlocked(server, socket.remoteAddress!)) socket.destroy();
    if (unannounced.delete(socket)) {
      // The listeners may decide by the address, so the node must not reuse the connection for another visitor.
      if (isForwarded && output instanceof ServerResponse) output.shouldKeepAlive = false;
      for (const listener of server.rawListeners("connection"))
        if (listener !== readHttp) listener.call(server, socket);
    }
    return (isForwarded && !socket.writable) || reroute(event, args, isForwarded);
  });
}

function takeHeader({ headers, rawHeaders }: IncomingMessage): string | undefined {
  const value = headers[HEADER];
  if (typeof value !== "string") return undefined;
  delete headers[HEADER];
  // Node.js keeps the number of raw headers apart, so the entry must stay.
  const index = rawHeaders.lastIndexOf(value);
  if (index >= 0) rawHeaders[index] = "";
  return value;
}

function hasSecret(header: string, secret: Buffer): boolean {
  const token = Buffer.from(header.slice(0, secret.length));
  return token.length === secret.length && timingSafeEqual(token, secret);
}

function peerIn(header: string, requested: Address): Peer {
  const remoteAddress = asSeenAt(requested, header.slice(header.indexOf(" ") + 1, header.lastIndexOf(" ")));
  const remoteFamily = remoteAddress.includes(":") ? "IPv6" : "IPv4";
  return { remoteAddress, remoteFamily, encrypted: header.endsWith(" https") || undefined };
}

function setPeer(visit: Visit, last: Visit | undefined): void {
  const { socket } = visit.request;
  visits.set(socket, visit);
  // The handler of the previous request may read its address after the response.
  if (last) last.request.socket = withPeer(socket, last.peer);
  Object.defineProperties(socket, Object.getOwnPropertyDescriptors(visit.peer));
}

/** An object that inherited from the socket would give each socket a shape of its own, which slows all HTTP code. */
function withPeer(socket: Socket, peer: Peer): Socket {
  return new Proxy(socket, { get: (_, key): unknown => Reflect.get(Object.hasOwn(peer, key) ? peer : socket, key) });
}
