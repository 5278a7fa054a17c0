// Decides about a client's handshake as Engine.IO does: middleware first, then the transport, then `allowRequest`.

import type { IncomingMessage, OutgoingHttpHeaders, ServerResponse } from "node:http";
import type { ServerOptions } from "socket.io";
import type { Headers } from "../wire/outbound.js";
import { createResponse, type EngineRequest } from "./request.js";

export type Middleware = (
  request: IncomingMessage,
  response: ServerResponse,
  next: (error?: unknown) => void,
) => unknown;

export interface HandshakeRules {
  readonly opts: Partial<ServerOptions>;
  readonly middlewares: readonly Middleware[];
  emit(event: string, ...args: unknown[]): boolean;
  listenerCount(event: string): number;
}

export type Verdict =
  { accepted: true; headers: Headers } | { accepted: false; status: number; headers: Headers; body: string };

/** An error of Engine.IO, as its `connection_error` event describes it. */
interface Failure {
  code: number;
  message: string;
  context: { message?: string | null | undefined; [detail: string]: unknown };
}

const FORBIDDEN = 4;
/** The node handles CORS and the framing of its response. */
const NODE_HEADERS = /^(access-control-.*|vary|content-length|transfer-encoding|connection)$/i;

/** Whether a handshake over this transport is accepted without any code of the application seeing it. */
export function acceptsUnseen(rules: HandshakeRules, transport: string): boolean {
  const listeners = rules.listenerCount("initial_headers") + rules.listenerCount("headers");
  return rules.middlewares.length + listeners === 0 && !rules.opts.allowRequest && allows(rules.opts, transport);
}

function allows({ transports }: HandshakeRules["opts"], transport: string | undefined): boolean {
  return !transports || (transports as unknown[]).includes(transport);
}

export function decide(rules: HandshakeRules, request: EngineRequest): Promise<Verdict> {
  if (rules.middlewares.length === 0)
    return verify(rules, request).then((failure) => verdict(rules, request, {}, failure));
  return new Promise((resolve, reject) => {
    let outcome: { failure: Failure | undefined } | undefined;
    const response = createResponse(request, (body) => {
      request.res = undefined;
      const headers = { ...response.getHeaders() };
      if (outcome) resolve(verdict(rules, request, headers, outcome.failure));
      else resolve({ accepted: false, status: response.statusCode, headers: listed(headers), body });
    });
    request.res = response;
    runMiddlewares(rules.middlewares, request, response)
      .then(async (failure) => {
        outcome = { failure: failure ?? (await verify(rules, request)) };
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

function verify({ opts }: HandshakeRules, request: EngineRequest): Promise<Failure | undefined> {
  return new Promise((resolve) => {
    const { transport } = request._query;
    if (!allows(opts, transport)) {
      return resolve({ code: 0, message: "Transport unknown", context: { transport } });
    }
    if (!opts.allowRequest) return resolve(undefined);
    opts.allowRequest(request, (message, allowed) => {
      resolve(allowed ? undefined : { code: FORBIDDEN, message: "Forbidden", context: { message } });
    });
  });
}

function verdict(rules: HandshakeRules, req: EngineRequest, headers: OutgoingHttpHeaders, failure?: Failure): Verdict {
  if (!failure) {
    rules.emit("initial_headers", headers, req);
    rules.emit("headers", headers, req);
    return { accepted: true, headers: listed(headers) };
  }
  rules.emit("connection_error", { req, ...failure });
  return {
    accepted: false,
    status: failure.code === FORBIDDEN ? 403 : 400,
    headers: listed({ ...headers, "content-type": "application/json" }),
    body: JSON.stringify({ code: failure.code, message: failure.context.message || failure.message }),
  };
}

function listed(headers: OutgoingHttpHeaders): Headers {
  return Object.entries(headers)
    .filter(([name]) => !NODE_HEADERS.test(name))
    .flatMap(([name, values]) => [values ?? []].flat().map((value): [string, string] => [name, String(value)]));
}
