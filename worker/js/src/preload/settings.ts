// The settings that the supervisor passes to the application's processes.

import type { AdapterSetting } from "../adapter/mode.js";

/** node/src/app/supervisor/control.md describes them. */
export type Setting = "own_ports" | "stock_fallback" | "own_options" | "needs_worker" | "placement";

const settings = new Set(process.env.STARLING_RUN_SETTINGS?.split(","));

/** `--adapter` of `starling start`. */
export const ADAPTER = (process.env.STARLING_RUN_ADAPTER || undefined) as AdapterSetting | undefined;
/** Whether the supervisor runs several processes, or is part of a cluster. */
export const HAS_PEERS = Boolean(process.env.STARLING_RUN_CLUSTER) || Number(process.env.STARLING_RUN_PROCESSES) > 1;

export function hasSetting(name: Setting): boolean {
  return settings.has(name);
}
