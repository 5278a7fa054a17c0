// Finds the adapters that would leave the application's rooms split between its processes.

import { createRequire } from "node:module";
import { extendsClusterAdapter } from "../adapter/mode.js";
import { baseOf, isBuiltIn } from "../hosts/socket_io.js";

/** Matches packages such as `@socket.io/redis-adapter` and `socket.io-redis`, but not `socket.io-adapter` itself. */
const ADAPTER_PACKAGE =
  /node_modules[\\/](@socket\.io[\\/][\w-]+-adapter|socket\.io-(redis|mongo|postgres|amqp|nats|adapter-)[\w-]*)[\\/]/;

/** Whether an adapter cannot reach other machines. An adapter that can reach them overrides `broadcast`. */
export function isConfined(adapter: object): boolean {
  const [base, own] = [baseOf(adapter), Object.getPrototypeOf(adapter) as object];
  const hasNoTransport = base !== undefined && Reflect.get(own, "broadcast") === Reflect.get(base, "broadcast");
  return isBuiltIn(adapter) || hasNoTransport || extendsClusterAdapter(adapter);
}

/**
 * Whether the process has loaded an adapter's package. It may set that adapter later, once its database has replied.
 */
export function hasAdapterPackage(): boolean {
  return Object.keys(createRequire(process.execPath).cache).some((name) => ADAPTER_PACKAGE.test(name));
}
