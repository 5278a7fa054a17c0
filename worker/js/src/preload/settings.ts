// The settings that the supervisor passes to the application's processes.

import type { AdapterSetting } from "../adapter/mode.js";

/**
 * - `own_ports`: the node listens where the application requests to, and PORT is the operator's.
 * - `stock_fallback`: an application that cannot be a worker serves as a stock server.
 * - `own_options`: compression, the header size, keep-alive and `serveClient` are the application's.
 * - `needs_worker`: a flag or a cluster needs a worker, so the supervisor refuses a stock server.
 */
export type Setting = "own_ports" | "stock_fallback" | "own_options" | "needs_worker";

const settings = new Set(process.env.STARLING_RUN_SETTINGS?.split(","));

/** `--adapter` of `starling start`. */
export const ADAPTER = (process.env.STARLING_RUN_ADAPTER || undefined) as AdapterSetting | undefined;
/** Whether the supervisor runs several processes, or is part of a cluster. */
export const HAS_PEERS = Boolean(process.env.STARLING_RUN_CLUSTER) || Number(process.env.STARLING_RUN_PROCESSES) > 1;

export function hasSetting(name: Setting): boolean {
  return settings.has(name);
}
