// Decides about a client's handshake as Engine.IO does: middleware first, then the transport, then `allowRequest`.

import type { IncomingMessage, OutgoingHttpHeaders, ServerResponse } from "node:http";
import type { Duplex } from "node:stream";
import type { ServerOptions } from "socket.io";
import { isCors, type Middleware, QUERY } from "../hosts/socket_io.js";
import type { Headers } from "../wire/outbound.js";
import { cookieFor } from "./cookie.js";
import { createResponse, type EngineRequest } from "./request.js";

export interface HandshakeRules {
  readonly opts: Partial<ServerOptions>;
  readonly middlewares: readonly Middleware[];
  generateId(request: IncomingMessage): string | Promise<string>;
  emit(event: string, ...args: unknown[]): boolean;
  listenerCount(event: string): number;
}

export type Verdict = { accepted: true; id: string; headers: Headers } | Refusal;

export interface Refusal {
  accepted: false;
  status: number;
  headers: Headers;
  body: string;
  /** A stock server would close the connection without a response. */
  closes?: boolean;
}

export const CLOSED: Refusal = { accepted: false, status: 403, headers: [], body: "", closes: true };

/** An error of Engine.IO, as its `connection_error` event describes it. */
interface Failure {
  code: number;
  message: string;
  context: { message?: string | null | undefined; [detail: string]: unknown };
}

type Outcome = Failure | { id: string };

const FORBIDDEN = 4;
/** The node frames its response. */
const FRAMING = /^(content-length|transfer-encoding|connection|keep-alive|date)$/i;
const CORS = /^(access-control-.*|vary)$/i;

/** Whether a handshake over this transport is accepted without any code of the application seeing it. */
export function acceptsUnseen(rules: HandshakeRules, transport: string): boolean {
  return !hasGuards(rules) && rules.middlewares.length === 0 && !rules.opts.cookie && allows(rules.opts, transport);
}

/** Whether the engine passes a handshake to code of the application. The option `cors` does not count. */
export function hasGuards(rules: HandshakeRules): boolean {
  const listeners = rules.listenerCount("initial_headers") + rules.listenerCount("headers");
  const { allowRequest, cors } = rules.opts;
  const isOwn = (middleware: Middleware, index: number) => index > 0 || !cors || !isCors(middleware);
  return listeners > 0 || Boolean(allowRequest) || rules.middlewares.some(isOwn);
}

/**
 * The handshake rules for a connection. If another node has already accepted the client (`isRepeated`), a refusal emits
 * no `connection_error`, because the client stays connected there.
 */
export function rulesFor(rules: HandshakeRules, { isRepeated }: { isRepeated: boolean }): HandshakeRules {
  if (!isRepeated) return rules;
  return {
    opts: rules.opts,
    middlewares: rules.middlewares,
    generateId: (request) => rules.generateId(request),
    emit: (event, ...args) => event !== "connection_error" && rules.emit(event, ...args),
    listenerCount: (event) => rules.listenerCount(event),
  };
}

export function allows({ transports }: HandshakeRules["opts"], transport: string | undefined): boolean {
  return !transports || (transports as unknown[]).includes(transport);
}

export function decide(
  rules: HandshakeRules,
  request: EngineRequest,
  isUpgrade = request[QUERY].transport === "websocket" && Boolean(request.headers.upgrade),
): Promise<Verdict> {
  if (rules.middlewares.length === 0)
    return verify(rules, request).then((result) => verdict(rules, request, {}, result, isUpgrade));
  return new Promise((resolve, reject) => {
    const { res } = request;
    let outcome: Outcome | undefined;
    const response = createResponse(request, (body) => {
      request.res = res;
      const headers = { ...response.getHeaders() };
      if (outcome) resolve(verdict(rules, request, headers, outcome, isUpgrade));
      else resolve({ accepted: false, status: response.statusCode, headers: listed(headers), body, closes: isUpgrade });
    });
    request.res = response;
    runMiddlewares(rules.middlewares, request, response)
      .then(async (failure) => {
        outcome = failure ?? (await verify(rules, request));
        // Session middleware sets its cookie and saves the session when the response ends.
        response.end();
      })
      .catch(reject);
  });
}

async function runMiddlewares(
  middlewares: readonly Middleware[],
  request: IncomingMessage,
  response: ServerResponse,
): Promise<Failure | undefined> {
  try {
    for (const middleware of middlewares) {
      await new Promise<void>((resolve, reject) => {
        Promise.resolve(middleware(request, response, (error) => (error ? reject(error) : resolve()))).catch(reject);
      });
    }
    return undefined;
  } catch (error) {
    return { code: 3, message: "Bad request", context: { name: "MIDDLEWARE_FAILURE", error } };
  }
}

async function verify(rules: HandshakeRules, request: EngineRequest): Promise<Outcome> {
  const [{ opts }, { method }, { transport }] = [rules, request, request[QUERY]];
  if (!allows(opts, transport)) return { code: 0, message: "Transport unknown", context: { transport } };
  if (method !== "GET") return { code: 2, message: "Bad handshake method", context: { method } };
  const refusal = await new Promise<Failure["context"] | undefined>((resolve) => {
    if (!opts.allowRequest) return resolve(undefined);
    opts.allowRequest(request, (message, allowed) => resolve(allowed ? undefined : { message }));
  });
  if (refusal) return { code: FORBIDDEN, message: "Forbidden", context: refusal };
  try {
    return { id: await rules.generateId(request) };
  } catch (error) {
    return { code: 3, message: "Bad request", context: { name: "ID_GENERATION_ERROR", error } };
  }
}

function verdict(
  rules: HandshakeRules,
  req: EngineRequest,
  headers: OutgoingHttpHeaders,
  outcome: Outcome,
  isUpgrade: boolean,
): Verdict {
  if ("id" in outcome) {
    if (rules.opts.cookie && !isUpgrade) headers["Set-Cookie"] = [cookieFor(outcome.id, rules.opts.cookie)];
    rules.emit("initial_headers", headers, req);
    rules.emit("headers", headers, req);
    return { accepted: true, id: outcome.id, headers: listed(headers) };
  }
  rules.emit("connection_error", { req, ...outcome });
  const message = outcome.context.message || outcome.message;
  if (isUpgrade) return { accepted: false, status: 400, headers: [["content-type", "text/html"]], body: `${message}` };
  return {
    accepted: false,
    status: outcome.code === FORBIDDEN ? 403 : 400,
    headers: listed({ ...headers, "content-type": "application/json" }),
    body: JSON.stringify({ code: outcome.code, message }),
  };
}

/** Writes a verdict to a response of the HTTP server, whose middleware may add to it. An acceptance has no body. */
export function respond(response: ServerResponse, verdict: Verdict): void {
  if (response.headersSent) return void response.end();
  const headers = forNode(verdict.headers, true);
  for (const [name] of headers) if (!/^(set-cookie|vary)$/i.test(name)) response.removeHeader(name);
  for (const [name, value] of headers) response.appendHeader(name, value);
  response.statusCode = verdict.accepted ? 200 : verdict.status;
  response.end(verdict.accepted ? "" : verdict.body);
}

/** Ends the connection of an upgrade as Engine.IO does when it refuses one. */
export function refuseUpgrade(socket: Duplex, verdict: Verdict): void {
  if (verdict.accepted || verdict.closes) return void socket.destroy();
  const head = "HTTP/1.1 400 Bad Request\r\nConnection: close\r\nContent-type: text/html";
  const { body } = verdict;
  socket.end(`${head}\r\nContent-Length: ${Buffer.byteLength(body)}\r\n\r\n${body}`, () => socket.destroy());
}

/** The headers that the node adds to its response. It sets those of CORS itself, unless `withCors` is set. */
export function forNode(headers: Headers, withCors: boolean | undefined): Headers {
  return headers.filter(([name]) => !FRAMING.test(name) && (withCors || !CORS.test(name)));
}

function listed(headers: OutgoingHttpHeaders): Headers {
  return Object.entries(headers).flatMap(([name, all]): Headers => [all ?? []].flat().map((it) => [name, String(it)]));
}
