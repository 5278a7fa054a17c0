// Compares the application's Socket.IO options with the node's settings, which are the ones that clients meet.

import type { ServerOptions } from "socket.io";
import type { NodeSettings } from "./wire/inbound.js";
import { hasHeader } from "./wire/packet.js";

const STOCK = { pingInterval: 25_000, pingTimeout: 20_000, maxHttpBufferSize: 1e6 };

/** One sentence for each option that the node does not honour. An option at its default is no difference. */
export function differences(path: string, options: Partial<ServerOptions>, node: NodeSettings): string[] {
  const found: string[] = [];
  const compare = (option: string, ours: unknown, theirs: unknown) => {
    const [here, there] = [JSON.stringify(ours), JSON.stringify(theirs)];
    if (here !== there) found.push(`${option} is ${here} in the application and ${there} on the node`);
  };
  const { pingInterval, pingTimeout, maxHttpBufferSize } = { ...STOCK, ...options };
  compare("path", (options.path ?? path).replace(/\/$/, ""), node.path.replace(/\/$/, ""));
  if (pingInterval !== STOCK.pingInterval) compare("pingInterval", pingInterval, node.ping_interval_ms);
  if (pingTimeout !== STOCK.pingTimeout) compare("pingTimeout", pingTimeout, node.ping_timeout_ms);
  if (maxHttpBufferSize !== STOCK.maxHttpBufferSize || node.max_payload < maxHttpBufferSize) {
    compare("maxHttpBufferSize", maxHttpBufferSize, node.max_payload);
  }
  compare("allowEIO3", options.allowEIO3 ?? false, node.allow_eio3);
  if (options.cors) compare("cors.origin", originsOf(options.cors), [...node.cors_origins].sort());
  const duration = options.connectionStateRecovery?.maxDisconnectionDuration ?? 0;
  if (duration > (node.recovery_window_ms ?? Infinity)) {
    compare("maxDisconnectionDuration (workers.recovery_window)", duration, node.recovery_window_ms);
  }
  const { perMessageDeflate, allowUpgrades, transports = ["websocket"] } = options;
  const first: unknown = options.initialPacket;
  const isPacket = typeof first === "string" && hasHeader(first);
  const unsupported: [unknown, string, string][] = [
    [perMessageDeflate, "perMessageDeflate", "use the node's [compression]"],
    [first, isPacket ? "initialPacket" : "initialPacket with raw data", "emit in the connection handler"],
    [transports.includes("webtransport"), "webtransport", "clients use WebSocket"],
    [allowUpgrades === false, "allowUpgrades: false", "set upgrade in the client"],
    [!transports.includes("websocket"), "transports", "set the node's socketio.transports"],
  ];
  for (const [isSet, option, remedy] of unsupported) {
    if (isSet) found.push(`${option} is set in the application, and the node does not support it (${remedy})`);
  }
  return found;
}

function originsOf(cors: NonNullable<ServerOptions["cors"]>): string[] {
  const origin = typeof cors === "function" ? cors : (cors.origin ?? "*");
  const describe = (item: unknown) => (item === true ? "*" : typeof item === "function" ? "a function" : String(item));
  return [origin || []].flat().map(describe).sort();
}
