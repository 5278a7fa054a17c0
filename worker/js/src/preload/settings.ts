// The settings that the supervisor passes to the application's processes in STARLING_RUN_SETTINGS.

/**
 * - `own_ports`: the node listens where the application requests to, and PORT is the operator's.
 * - `stock_fallback`: an application that cannot be a worker serves as a stock server.
 * - `own_options`: compression, the header size, keep-alive and `serveClient` are the application's.
 */
export type Setting = "own_ports" | "stock_fallback" | "own_options";

const settings = new Set(process.env.STARLING_RUN_SETTINGS?.split(","));

export function hasSetting(name: Setting): boolean {
  return settings.has(name);
}
