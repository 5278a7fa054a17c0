// The options of a Socket.IO server that the node adopts under `starling run`.

import type { Server, ServerOptions } from "socket.io";
import { listedOrigins } from "../engine/origins.js";

/** An option at its default is left out. */
export interface Settings {
  path: string | undefined;
  origins: string[] | undefined;
  max_payload: number | undefined;
  ping_interval_ms: number | undefined;
  ping_timeout_ms: number | undefined;
  allow_eio3: true | undefined;
  allow_upgrades: boolean | undefined;
  transports: string[] | undefined;
}

/** The start of the warning about each of these options. The node reports those that it does not adopt. */
export const ADOPTED =
  /^(path|cors\.origin|maxHttpBufferSize|pingInterval|pingTimeout|allowEIO3|transports|allowUpgrades: false) is /;

const optionsOf = (io: Server) => io.engine.opts as Partial<ServerOptions>;

export function settingsOf(io: Server): Settings {
  const { path = io.path(), cors, maxHttpBufferSize, pingInterval, pingTimeout, allowEIO3, transports } = optionsOf(io);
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
    allow_upgrades: (optionsOf(io).allowUpgrades ?? true) ? undefined : false,
    // The worker refuses handshakes itself, but does not see upgrades.
    transports: transports?.includes("websocket") === false ? ["polling"] : undefined,
  };
}
