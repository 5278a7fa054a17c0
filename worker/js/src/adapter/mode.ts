// What a worker does with the application's adapter.

import { prototypesOf } from "../hosts/socket_io.js";

/** Matches the class names of `@socket.io/cluster-adapter`, also after a bundler has added `_` or a number. */
const CLUSTER_ADAPTER = /^_?(Node)?ClusterAdapter\d*$/;

/**
 * - `keep`: the application's operations go through its adapter.
 * - `listen`: they go through the nodes, and what its adapter receives is still delivered.
 * - `replace`: its adapter is not used.
 */
export type AdapterMode = "keep" | "listen" | "replace";
/**
 * The values of `--adapter`. `auto` selects `replace` if the application has no adapter, `listen` if it has
 * `@socket.io/cluster-adapter` and runs in a Starling cluster or with `--workers`, and otherwise `keep`.
 */
export type AdapterSetting = AdapterMode | "auto";

export interface AdapterUse {
  mode: AdapterMode;
  /** The class of the application's adapter, if it has one. */
  name: string | null;
}

export interface AdapterOptions {
  /**
   * The value of `--adapter` under `starling start`. If unset, the worker replaces the application's adapter and warns.
   */
  adapter?: AdapterSetting | undefined;
  /** Whether the application runs in a Starling cluster, or the supervisor has started several processes of it. */
  hasPeers?: boolean;
}

/** Decides what the worker does with the application's own `adapter`, which is undefined if there is none. */
export function modeOf({ adapter: setting = "replace", hasPeers }: AdapterOptions, adapter?: object): AdapterMode {
  if (!adapter) return setting === "keep" ? setting : "replace";
  if (setting !== "auto") return setting;
  return hasPeers && isClusterAdapter(Object.getPrototypeOf(adapter) as object) ? "listen" : "keep";
}

/** Whether this is `@socket.io/cluster-adapter` or a subclass, which reaches only one `node:cluster`'s processes. */
export function extendsClusterAdapter(adapter: object): boolean {
  return prototypesOf(adapter).some(isClusterAdapter);
}

/**
 * Whether this is the prototype of `@socket.io/cluster-adapter`. The class's source is checked too, because the base
 * class of several database adapters has the same name.
 */
function isClusterAdapter({ constructor }: object): boolean {
  return CLUSTER_ADAPTER.test(constructor.name) && String(constructor).includes("process.send(");
}
