// Lets the node serve TLS for the application's HTTPS server, which then reads plain HTTP on a private port.
//
// Invariants:
// - A server reads plain HTTP only while it does not listen at its own address.
// - While the node serves TLS, a call that adds a TLS rule throws, because that rule would not apply.

import { Server as HttpsServer } from "node:https";
import type { Server, Socket } from "node:net";
import { TRANSPARENT } from "../engine/listeners.js";
import { StarlingError, warningPrinter } from "../errors.js";
import { isTlsReader, readHttp, readsTls, requestsCertificates, secureContextOf, tlsCallbackOf } from "../hosts/node.js";
import { type Credentials, credentialsOf, ruleInContext } from "./certificate.js";
import { NEEDS_WORKER } from "./settings.js";

type Listener = (socket: Socket) => void;
/** Resolves to the reason if the node cannot use the certificate. */
type Send = (credentials: Credentials) => Promise<string | undefined>;

const ONLY_IF_NEEDED =
  "it serves HTTPS, and becomes a worker only if a flag such as --workers 2, or a cluster, needs one";
/** The node's handshakes cause none of these events. */
const TLS_EVENTS = ["secureConnection", "OCSPRequest", "newSession", "resumeSession", "keylog"];
/** The members of a TLS socket whose client has no certificate. Only the node knows the version and the cipher. */
const TLS_MEMBERS = {
  authorized: false,
  getPeerCertificate: () => ({}),
  getPeerX509Certificate: () => undefined,
  getProtocol: () => null,
  getCipher: () => ({}),
};

/** The servers that read plain HTTP, each with the listener that began its TLS handshakes. */
const tlsReaders = new WeakMap<Server, Listener>();
/** The servers whose certificate the node has, each with the function that removes its patches. */
const followed = new WeakMap<Server, () => void>();

const credentialsOfHttps = (server: HttpsServer) => credentialsOf(secureContextOf(server), server.getTicketKeys());
const addTlsMembers: Listener = Object.assign((socket: Socket) => void Object.assign(socket, TLS_MEMBERS), {
  [TRANSPARENT]: true,
});

/** Why a TLS server stays a stock server. */
export function obstacleInTls(server: Server): string | undefined {
  const rule = ruleInServer(server);
  if (rule) return `it serves HTTPS with ${rule}`;
  return NEEDS_WORKER ? undefined : ONLY_IF_NEEDED;
}

/** Undefined for a server of plain HTTP. */
export function credentialsOfServer(server: Server): Credentials | undefined {
  return server instanceof HttpsServer ? credentialsOfHttps(server) : undefined;
}

/** Makes an HTTPS server read plain HTTP, if the node may serve TLS for it. */
export function suspendTls(server: Server): void {
  const reader = (server.listeners("connection") as Listener[]).find(isTlsReader);
  if (!reader || !(server instanceof HttpsServer) || !NEEDS_WORKER) return;
  tlsReaders.set(server, reader);
  replaceReader(server, reader, readHttp);
  server.prependListener("connection", addTlsMembers as never);
}

/** Undoes `suspendTls` and `followCertificate`. */
export function resumeTls(server: Server): void {
  const reader = tlsReaders.get(server);
  if (!reader) return;
  followed.get(server)?.();
  for (const map of [tlsReaders, followed]) map.delete(server);
  replaceReader(server.off("connection", addTlsMembers), readHttp, reader);
}

/** Passes each new certificate and ticket key of an HTTPS server to `send`. */
export function followCertificate(server: Server, send: Send): void {
  if (!(server instanceof HttpsServer) || followed.has(server)) return;
  const { setSecureContext, setTicketKeys, addContext } = server;
  let sending = Promise.resolve();
  const renew = () => {
    const credentials = credentialsOfHttps(server);
    sending = sending.then(async () => {
      const failure = server.listening && (await send(credentials));
      if (failure)
        warningPrinter()(new StarlingError("unsupported", `the node keeps the earlier certificate: ${failure}`));
    });
  };
  server.setSecureContext = (options) => {
    const rule = ruleInContext(options);
    if (rule) refuse(rule);
    setSecureContext.call(server, options);
    renew();
  };
  server.setTicketKeys = (keys) => {
    setTicketKeys.call(server, keys);
    renew();
  };
  server.addContext = () => refuse("addContext");
  server.on("newListener", refuseTlsListener);
  followed.set(server, () => {
    server.off("newListener", refuseTlsListener);
    Object.assign(server, { setSecureContext, setTicketKeys, addContext });
  });
  // The certificate may have changed while the node opened the port.
  renew();
}

function ruleInServer(server: Server): string | undefined {
  const isStock = server instanceof HttpsServer && server.listeners("secureConnection").includes(readHttp);
  if (!isStock || !(readsTls(server) || tlsReaders.has(server))) return "HTTP/2 or its own code for connections";
  if (requestsCertificates(server)) return "client certificates";
  const event = TLS_EVENTS.find((name) => server.listeners(name).some((listener) => listener !== readHttp));
  return event ? `a listener for ${event}` : (tlsCallbackOf(server) ?? ruleInContext(secureContextOf(server)));
}

/** Keeps the order of the listeners, because one of the application may check a connection first. */
function replaceReader(server: Server, current: Listener, next: Listener): void {
  const listeners = server.rawListeners("connection") as Listener[];
  server.removeAllListeners("connection");
  for (const listener of listeners) server.on("connection", listener === current ? next : listener);
}

function refuseTlsListener(event: string): void {
  if (TLS_EVENTS.includes(event)) refuse(`a listener for ${event}`);
}

function refuse(rule: string): never {
  throw new StarlingError("unsupported", `Starling's node serves TLS for this server, and cannot do so with ${rule}`);
}
