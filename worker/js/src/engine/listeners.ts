// Determines whether any code of the application stands between its HTTP server and Engine.IO.
//
// Invariant: a listener that is not recognized counts as the application's, which only costs time.

import { EventEmitter } from "node:events";
import type { Server } from "node:net";
import { Server as TlsServer } from "node:tls";
import { headerLimit, readHttp, requestsCertificates } from "../hosts/node.js";
import { LISTENER_SOURCE } from "../hosts/socket_io.js";
import type { Handshake } from "../wire/inbound.js";

/**
 * A symbol set on this package's own hooks on an HTTP server, so that they are not mistaken for application code that
 * could refuse a handshake. It marks connection listeners, and `emit` wrappers that wrap only the class's own `emit`.
 */
export const TRANSPARENT = Symbol.for("starling-worker.transparent");

const verdicts = new WeakMap<object, boolean>();

function isStock(listener: object): boolean {
  if (!verdicts.has(listener)) verdicts.set(listener, LISTENER_SOURCE.test(Function.prototype.toString.call(listener)));
  return verdicts.get(listener)!;
}

/** The event on which the server begins to read HTTP. */
export function connectionEvent(server: Server): string {
  const readsPlainHttp = !(server instanceof TlsServer) || server.listeners("connection").includes(readHttp);
  return readsPlainHttp ? "connection" : "secureConnection";
}

/** Whether the server has exactly the listeners that Node.js and one Socket.IO server have added. */
export function isPlain(server: Server): boolean {
  return server.listenerCount(connectionEvent(server)) === 1 && isUnguarded(server);
}

/**
 * Whether the HTTP server has only the listeners of Node.js, one Socket.IO server and this package, so that no code of
 * the application sees a handshake before Engine.IO.
 */
export function isUnguarded(server: Server): boolean {
  const { emit } = TRANSPARENT in server.emit ? (Object.getPrototypeOf(server) as Server) : server;
  const hasOnlyStock = (event: string) => server.listenerCount(event) === 1 && isStock(server.listeners(event)[0]!);
  return (
    emit === EventEmitter.prototype.emit &&
    server.listeners(connectionEvent(server)).filter((listener) => !(TRANSPARENT in listener)).length === 1 &&
    hasOnlyStock("request") &&
    hasOnlyStock("upgrade")
  );
}

/** Whether the server's parser has to decide about the size of a handshake. */
export function mayBeTooLarge(server: Server, { url, headers, own_options: isUnchecked }: Handshake): boolean {
  if (!isUnchecked) return false;
  const lines = headers.reduce((bytes, [name, value]) => bytes + name.length + value.length + ": \r\n".length, 0);
  return url.length + lines >= headerLimit(server);
}

/** Names a check of the server that no handshake from a node can pass through. */
export function skippedGuard(server: Server): string | undefined {
  if (!(server instanceof TlsServer)) return undefined;
  return requestsCertificates(server) ? "the HTTPS server's client certificates" : undefined;
}
