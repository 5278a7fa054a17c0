// The settings that the supervisor passes to the application's processes. node/src/app/supervisor/control.md lists them.

import type { AdapterSetting } from "../adapter/mode.js";

const SETTINGS = process.env.STARLING_RUN_SETTINGS?.split(",") ?? [];

/**
 * Whether a flag or a cluster requires the application to become a worker. The supervisor then refuses to run it as an
 * ordinary Socket.IO server.
 */
export const NEEDS_WORKER = SETTINGS.includes("needs_worker");
/**
 * Whether the supervisor refuses an application that serves from several processes of its own, as with `node:cluster`,
 * and has no Socket.IO adapter.
 */
export const ONE_PROCESS = SETTINGS.includes("one_process");
/** The paths of the additional Socket.IO servers whose rooms may stay local to each process (`--local-server`). */
export const LOCAL_SERVERS = process.env.STARLING_RUN_LOCAL_SERVERS?.split(",").filter(Boolean) ?? [];
/** `--adapter` of `starling start`. */
export const ADAPTER = (process.env.STARLING_RUN_ADAPTER || "auto") as AdapterSetting;
/** Whether the supervisor runs several processes, or is part of a cluster. */
export const HAS_PEERS = Boolean(process.env.STARLING_RUN_CLUSTER) || Number(process.env.STARLING_RUN_PROCESSES) > 1;
