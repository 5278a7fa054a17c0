// What a worker does with the application's adapter.

/**
 * - `keep`: the application's operations go through its adapter.
 * - `listen`: they go through the nodes, and what its adapter receives is still delivered.
 * - `replace`: its adapter is not used.
 */
export type AdapterMode = "keep" | "listen" | "replace";
/** `auto` is `keep` if the application has an adapter, and otherwise `replace`. */
export type AdapterSetting = AdapterMode | "auto";

export interface AdapterUse {
  mode: AdapterMode;
  /** The class of the application's adapter, if it has one. */
  name: string | null;
}

export interface AdapterOptions {
  /** Only a supervisor sets it. Without it, the worker replaces an adapter and warns. */
  adapter?: AdapterSetting | undefined;
}

export function modeOf(setting: AdapterSetting = "replace", hasAdapter: boolean): AdapterMode {
  if (!hasAdapter && setting !== "keep") return "replace";
  return setting === "auto" ? "keep" : setting;
}
