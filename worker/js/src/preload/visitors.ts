// Gives each page request its visitor's address and scheme, which the node states in the header `Starling-Peer`.
//
// Invariant: the header counts only with this process's token, and the application never sees it.

import { timingSafeEqual } from "node:crypto";
import { subscribe } from "node:diagnostics_channel";
import { type IncomingMessage, ServerResponse } from "node:http";
import { type Server, type Socket } from "node:net";
import { isReplay } from "../engine/memory_socket.js";
import { endKeepAlive, isBlocked, readHttp, removeRawHeader } from "../hosts/node.js";
import { type Address, asSeenAt } from "./binding.js";
import { intercept } from "./events.js";

const HEADER = "starling-peer";
/** The events with which a server passes a request to the application. */
const REQUEST_EVENTS = new Set(["request", "upgrade", "checkContinue", "checkExpectation", "dropRequest"]);

export interface VisitorRules {
  readonly token: string;
  readonly requested: Address;
  /** Whether the node still listens for this server. Its open connections can outlast that. */
  isActive(): boolean;
  /** Receives each request that is not from a node. Returns true if it handles the request in place of this server. */
  reroute(args: unknown[]): boolean;
}

/** The properties of a socket that describe its visitor. */
interface Peer {
  readonly remoteAddress: string;
  readonly remoteFamily: string;
  readonly encrypted: true | undefined;
  /** These are present if the node uses the connection for this caller alone. */
  readonly remotePort?: number;
  readonly localAddress?: string;
  readonly localPort?: number;
}

/** The last request on each connection of a node, with its header and the peer in that. */
interface Visit {
  request: IncomingMessage;
  header: string;
  peer: Peer;
  /** Whether the server has emitted the request. */
  isEmitted: boolean;
}

const visits = new WeakMap<Socket, Visit>();

export function receiveVisitors(server: Server, { token, requested, isActive, reroute }: VisitorRules): void {
  const secret = Buffer.from(token);
  /** Undefined unless the request is from a node. A connection that has shown the token once is that of a node. */
  const identify = (request: IncomingMessage): Visit | undefined => {
    const last = visits.get(request.socket);
    if (last?.request === request) return last;
    const header = takeHeader(request);
    if (header === undefined || !(last ? header.startsWith(token) : hasSecret(header, secret))) return undefined;
    if (last?.header !== header)
      return setPeer({ request, header, peer: peerIn(header, requested), isEmitted: false }, last);
    last.request = request;
    last.isEmitted = false;
    return last;
  };
  // This precedes the event, so a tracing agent that wraps `emit` later does not record the header.
  subscribe("http.server.request.start", (message) => {
    const started = message as { server: Server; request: IncomingMessage };
    if (started.server === server) identify(started.request);
  });
  /** The connections that the application's `connection` listeners get once the visitor is known. */
  const unannounced = new WeakSet<Socket>();
  intercept(server, (event, args) => {
    if (event === "connection") {
      const socket = args[0] as Socket;
      const listeners = server.listeners(event);
      if (listeners.length === 1 || !listeners.includes(readHttp) || isReplay(socket) || !isActive()) return false;
      unannounced.add(socket);
      readHttp.call(server, socket);
      return true;
    }
    if (!REQUEST_EVENTS.has(event)) return false;
    const [request, output] = args as [IncomingMessage, unknown];
    const { socket } = request;
    // The application may emit a request again, or one of its own making.
    if (!request.rawHeaders || !socket || isReplay(socket)) return false;
    const visit = identify(request);
    if (visit?.isEmitted) return false;
    if (visit) visit.isEmitted = true;
    const isForwarded = visit !== undefined;
    if (isForwarded && isBlocked(server, socket.remoteAddress!)) socket.destroy();
    if (unannounced.delete(socket)) {
      // The listeners may decide by the address, so the node must not reuse the connection for another visitor.
      if (visit && !visit.peer.remotePort && output instanceof ServerResponse) endKeepAlive(output);
      for (const listener of server.rawListeners("connection"))
        if (listener !== readHttp) listener.call(server, socket);
    }
    return isForwarded ? !socket.writable : isActive() && reroute(args);
  });
}

function takeHeader(request: IncomingMessage): string | undefined {
  const index = request.rawHeaders.findIndex(isHeaderName);
  if (index < 0) return undefined;
  const value = request.rawHeaders[index + 1];
  removeRawHeader(request, index);
  // Node.js builds `headers` on first use, so it mostly lacks the header. A deletion slows every later read of it.
  if (HEADER in request.headers) delete request.headers[HEADER];
  return value;
}

function isHeaderName(text: string, index: number): boolean {
  return index % 2 === 0 && text.length === HEADER.length && text.toLowerCase() === HEADER;
}

function hasSecret(header: string, secret: Buffer): boolean {
  const token = Buffer.from(header.slice(0, secret.length));
  return token.length === secret.length && timingSafeEqual(token, secret);
}

function peerIn(header: string, requested: Address): Peer {
  const [, address = "", scheme, port, localAddress, localPort] = header.split(" ");
  const remoteAddress = asSeenAt(requested, address);
  const remoteFamily = remoteAddress.includes(":") ? "IPv6" : "IPv4";
  const peer = { remoteAddress, remoteFamily, encrypted: scheme === "https" || undefined } as const;
  return localAddress ? { ...peer, remotePort: Number(port), localAddress, localPort: Number(localPort) } : peer;
}

function setPeer(visit: Visit, last: Visit | undefined): Visit {
  const { socket } = visit.request;
  visits.set(socket, visit);
  // The handler of the previous request may read its address after the response.
  if (last) last.request.socket = withPeer(socket, last.peer);
  Object.defineProperties(socket, Object.getOwnPropertyDescriptors(visit.peer));
  return visit;
}

/** An object that inherited from the socket would give each socket a shape of its own, which slows all HTTP code. */
function withPeer(socket: Socket, peer: Peer): Socket {
  return new Proxy(socket, { get: (_, key): unknown => Reflect.get(Object.hasOwn(peer, key) ? peer : socket, key) });
}
