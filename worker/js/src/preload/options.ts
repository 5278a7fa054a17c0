// The options of a Socket.IO server that the node adopts from a supervised application.

import type { Server as HttpServer } from "node:http";
import type { Server, ServerOptions } from "socket.io";
import { listedOrigins } from "../engine/origins.js";
import { headerLimit } from "../hosts/node.js";
import { configuredPathOf, servesClient } from "../hosts/socket_io.js";

/** An option at its default is left out. */
export interface Settings extends HttpSettings {
  path: string | undefined;
  origins: string[] | undefined;
  max_payload: number | undefined;
  ping_interval_ms: number | undefined;
  ping_timeout_ms: number | undefined;
  allow_eio3: true | undefined;
  allow_upgrades: boolean | undefined;
  transports: string[] | undefined;
}

/** The application's options for HTTP and compression. The node warns about those that it cannot honour. */
interface HttpSettings {
  serve_client: boolean;
  header_bytes: number;
  keep_alive_ms: number | undefined;
  upgrade_timeout_ms: number | undefined;
  /** The size from which messages are compressed, if any are. */
  compress_polls_from: number | undefined;
  compress_websockets_from: number | undefined;
}

const ADOPTED_NAMES = [
  "path|cors\\.origin|maxHttpBufferSize|pingInterval|pingTimeout|allowEIO3|transports|allowUpgrades: false",
  "perMessageDeflate|initialPacket",
];
/** The start of the warning about each of these options. The node reports those that it does not adopt. */
export const ADOPTED = new RegExp(`^(${ADOPTED_NAMES.join("|")}) is `);

/** JSON has no Infinity. */
const finite = (value: unknown) => Math.min(Number(value), Number.MAX_SAFE_INTEGER);
const amount = (value: number | undefined, stock: number) =>
  Number(value ?? stock) === stock ? undefined : finite(value);
const optionsOf = (io: Server) => io.engine.opts as Partial<ServerOptions>;

export function settingsOf(io: Server): Settings {
  const path = optionsOf(io).path ?? configuredPathOf(io);
  const { cors, maxHttpBufferSize, pingInterval, pingTimeout, allowEIO3, transports } = optionsOf(io);
  return {
    ...httpSettingsOf(io),
    path: /^\/socket\.io\/?$/.test(path) ? undefined : path,
    origins: cors ? (listedOrigins(cors) ?? ["*"]) : undefined,
    max_payload: amount(maxHttpBufferSize, 1e6),
    ping_interval_ms: amount(pingInterval, 25_000),
    ping_timeout_ms: amount(pingTimeout, 20_000),
    allow_eio3: allowEIO3 ? true : undefined,
    allow_upgrades: (optionsOf(io).allowUpgrades ?? true) ? undefined : false,
    // The worker refuses handshakes itself, but does not see upgrades.
    transports: transports?.includes("websocket") === false ? ["polling"] : undefined,
  };
}

function httpSettingsOf(io: Server): HttpSettings {
  const { upgradeTimeout, httpCompression, perMessageDeflate } = optionsOf(io);
  const server = io.httpServer as HttpServer | undefined;
  const threshold = (option: unknown) =>
    option ? finite((option as { threshold?: number }).threshold ?? 0) : undefined;
  return {
    serve_client: servesClient(io),
    header_bytes: headerLimit(server),
    // With 0, Node.js never closes an idle connection.
    keep_alive_ms: server && finite(server.keepAliveTimeout === 0 ? Infinity : server.keepAliveTimeout),
    upgrade_timeout_ms: amount(upgradeTimeout, 10_000),
    compress_polls_from: threshold(httpCompression),
    compress_websockets_from: threshold(perMessageDeflate),
  };
}
