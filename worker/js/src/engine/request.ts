// Node.js request and response objects for a handshake that a node received.

import { EventEmitter } from "node:events";
import { IncomingMessage, type OutgoingHttpHeaders, ServerResponse } from "node:http";
import { isIPv6, type Socket } from "node:net";
import { QUERY, type WithQuery } from "../hosts/socket_io.js";
import type { Handshake } from "../wire/inbound.js";

export type EngineRequest = IncomingMessage & WithQuery & { res?: ServerResponse | undefined };

/** The properties of the client's TCP socket that a node states only for an unchanged request. */
export function endsOf({ ends }: Pick<Handshake, "ends">): Partial<Socket> | undefined {
  return ends && { remotePort: ends.port, localAddress: ends.local_address, localPort: ends.local_port };
}

/** Stands in for the client's TCP socket, which is in the node. */
class RemoteEnd extends EventEmitter {
  constructor(
    readonly remoteAddress: string,
    readonly encrypted: boolean,
  ) {
    super();
  }

  get remoteFamily(): string {
    return isIPv6(this.remoteAddress) ? "IPv6" : "IPv4";
  }

  get writable(): boolean {
    return true;
  }
}

const SHARED_COUNT_MAX = 1024;
const SHARED_LENGTH_MAX = 256;
const recentStrings = new Map<string, string>();

/** Returns an equal string of a recent handshake, so that clients share one copy of values such as the user agent. */
function shared(text: string): string {
  if (text.length > SHARED_LENGTH_MAX) return text;
  const known = recentStrings.get(text);
  if (known !== undefined) return known;
  if (recentStrings.size === SHARED_COUNT_MAX) recentStrings.clear();
  recentStrings.set(text, text);
  return text;
}

function queryOf(url: string): Record<string, string> {
  const query = new URLSearchParams(url.includes("?") ? url.slice(url.indexOf("?")) : "");
  const entries = Array.from(query, ([name, value]) => [name, shared(value)]);
  return Object.setPrototypeOf(Object.fromEntries(entries), null) as Record<string, string>;
}

/** Prepares a request of the HTTP server as Engine.IO does. */
export function withQuery(request: IncomingMessage & Partial<WithQuery>): EngineRequest {
  return Object.assign(request, { [QUERY]: request[QUERY] ?? queryOf(request.url ?? "") });
}

/** The headers of which Node.js keeps only the first line. */
const SINGLE = new Set(
  `age authorization content-length content-type etag expires from host if-modified-since if-unmodified-since
  last-modified location max-forwards proxy-authorization referer retry-after server user-agent`.split(/\s+/),
);

/** The part of a request that socket.io reads for `socket.handshake`. It is far smaller than an `IncomingMessage`. */
export class RequestHead {
  readonly method: string;
  readonly url: string;
  readonly headers: Record<string, string> = {};
  readonly [QUERY]: Record<string, string>;
  readonly remoteAddress: string;
  readonly encrypted: boolean;
  readonly #peer: string;
  readonly #ends: Partial<Socket> | undefined;

  constructor(handshake: Handshake) {
    const { method, url, headers, address, peer = address, secure } = handshake;
    this.method = method;
    this.url = shared(url);
    this.#ends = endsOf(handshake);
    this.remoteAddress = this.#ends ? peer : address;
    this.#peer = peer;
    this.encrypted = secure;
    for (const [spelling, value] of headers) {
      const name = spelling.toLowerCase();
      if (SINGLE.has(name) && Object.hasOwn(this.headers, name)) continue;
      const earlier = Object.hasOwn(this.headers, name) ? `${this.headers[name]}${name === "cookie" ? ";" : ","} ` : "";
      this.headers[name] = shared(earlier + value);
    }
    this[QUERY] = queryOf(url);
  }

  get connection(): this {
    return this;
  }

  /** A full request that shares the headers and the query. */
  toRequest(): EngineRequest {
    const { method, url, headers, [QUERY]: query } = this;
    const socket = Object.assign(new RemoteEnd(this.#peer, this.encrypted), this.#ends);
    const request = new IncomingMessage(socket as unknown as Socket);
    request.push(null);
    const version = { httpVersion: "1.1", httpVersionMajor: 1, httpVersionMinor: 1 };
    const rawHeaders = Object.entries(headers).flat();
    return Object.assign(request, { method, url, headers, rawHeaders, [QUERY]: query, complete: true }, version);
  }
}

/**
 * A response that collects what middleware writes, and calls `ended` with the body. The methods are own properties,
 * because Express replaces the prototype.
 */
export function createResponse(request: IncomingMessage, ended: (body: string) => void): ServerResponse {
  const response = new ServerResponse(request);
  const writeHead = response.writeHead.bind(response);
  const chunks: Buffer[] = [];
  const write = (chunk?: unknown) => {
    if (!response.headersSent) response.writeHead(response.statusCode);
    if (typeof chunk === "string" || chunk instanceof Uint8Array) chunks.push(Buffer.from(chunk));
    return true;
  };
  return Object.assign(response, {
    write,
    writeHead(status: number, ...rest: unknown[]) {
      const headers = (rest.find((argument) => typeof argument === "object") ?? {}) as OutgoingHttpHeaders;
      for (const [name, value] of Object.entries(headers)) if (value !== undefined) response.setHeader(name, value);
      return writeHead(status);
    },
    end(chunk?: unknown) {
      if (response.finished) return response;
      write(chunk);
      response.finished = true;
      ended(Buffer.concat(chunks).toString());
      response.emit("finish");
      response.emit("close");
      return response;
    },
  });
}
