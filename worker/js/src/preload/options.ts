// The options of a Socket.IO server that the node adopts under `starling run`.

import type { IncomingMessage, ServerResponse } from "node:http";
import type { Server, ServerOptions } from "socket.io";

/** An option at its default is left out. */
export interface Settings {
  path: string | undefined;
  origins: string[] | undefined;
  max_payload: number | undefined;
  ping_interval_ms: number | undefined;
  ping_timeout_ms: number | undefined;
  allow_eio3: true | undefined;
}

/** The start of the warning about each of these options. The node reports those that it does not adopt. */
export const ADOPTED = /^(path|cors\.origin|maxHttpBufferSize|pingInterval|pingTimeout|allowEIO3) is /;

const optionsOf = (io: Server) => io.engine.opts as Partial<ServerOptions>;

export function settingsOf(io: Server): Settings {
  const { path = io.path(), cors, maxHttpBufferSize, pingInterval, pingTimeout, allowEIO3 } = optionsOf(io);
  // JSON has no Infinity.
  const amount = (value: number | undefined, stock: number) =>
    Number(value ?? stock) === stock ? undefined : Math.min(Number(value), Number.MAX_SAFE_INTEGER);
  return {
    path: /^\/socket\.io\/?$/.test(path) ? undefined : path,
    origins: cors ? (listedOrigins(cors) ?? ["*"]) : undefined,
    max_payload: amount(maxHttpBufferSize, 1e6),
    ping_interval_ms: amount(pingInterval, 25_000),
    ping_timeout_ms: amount(pingTimeout, 20_000),
    allow_eio3: allowEIO3 ? true : undefined,
  };
}

/** Undefined if a function or a regular expression decides. */
function listedOrigins(cors: NonNullable<ServerOptions["cors"]>): string[] | undefined {
  if (typeof cors === "function") return undefined;
  const origins = [(cors.origin ?? "*") || []].flat().map((origin) => (origin === true ? "*" : origin));
  // The node would read "https://*.example.com" as a pattern, which the application does not.
  const isLiteral = (origin: string) => origin === "*" || !origin.includes("*");
  return origins.every((origin) => typeof origin === "string") ? origins.filter(isLiteral) : undefined;
}

/**
 * If only the application can decide about an origin, the node allows all. The worker then refuses each polling
 * handshake whose response a browser would have hidden from its page.
 */
export function enforceCors(io: Server): void {
  const { cors } = optionsOf(io);
  if (!cors || listedOrigins(cors)) return;
  io.engine.use(({ headers }: IncomingMessage, response: ServerResponse, next: () => void) => {
    const { origin, host, upgrade } = headers;
    const allowed = response.getHeader("access-control-allow-origin");
    if (!origin || upgrade || allowed === "*" || allowed === origin || origin.endsWith(`://${host}`)) return next();
    response.writeHead(403).end("the application's cors option does not allow this origin");
  });
}
