// Makes the worker's adapter that of every present and future namespace.

import type { Namespace, Server } from "socket.io";
import { StarlingError } from "../errors.js";
import { serverInternals } from "../internals.js";
import { forwardTo } from "../successor.js";
import { servePeers, type Services, StarlingAdapter } from "./adapter.js";

/** The methods that the application, or a stored `io.to(room)`, may still call on a replaced adapter. */
const FORWARDED = `addAll del delAll broadcast broadcastWithAck sockets socketRooms fetchSockets addSockets delSockets
  disconnectSockets serverSideEmit serverCount allRooms`.split(/\s+/);

/**
 * Whether this is socket.io's `Adapter` or `SessionAwareAdapter`. A bundler renames classes, and the application may
 * have another copy of them, so their members decide.
 */
export function isBuiltIn(adapter: object): boolean {
  const defines = (method: string) => Object.hasOwn(Object.getPrototypeOf(adapter) as object, method);
  return defines("computeExceptSids") || (defines("restoreSession") && "sessions" in adapter && "packets" in adapter);
}

export function installAdapter(io: Server, services: Services): void {
  const namespaces = serverInternals(io)._nsps;
  const previous = [...namespaces.values()].map((namespace) => ({ namespace, adapter: namespace.adapter }));
  const name = io.sockets.adapter.constructor.name;
  if (!isBuiltIn(io.sockets.adapter)) {
    services.report(
      new StarlingError("adapter_replaced", `Starling replaces the adapter ${name}: remove it from the application`),
    );
  }
  const factory = function (namespace: Namespace) {
    return new StarlingAdapter(namespace, services);
  };
  io.adapter(factory);
  for (const { namespace, adapter } of previous) {
    for (const event of adapter.eventNames()) {
      for (const listener of adapter.rawListeners(event)) namespace.adapter.on(event, listener as () => void);
    }
    void adapter.close();
    Object.assign(namespace.adapter, { rooms: adapter.rooms, sids: adapter.sids });
    // An old Redis adapter stays subscribed, and must not deliver to the members of these rooms.
    Object.assign(adapter, { apply() {} });
    forwardTo(namespace.adapter, adapter, FORWARDED);
  }
  io.adapter = ((...args: unknown[]) => {
    if (args.length === 0) return factory;
    const message = "io.adapter(...) after useStarling would cut the application off from its clients: remove the call";
    throw new StarlingError("unsupported", message);
  }) as unknown as Server["adapter"];
  servePeers(services.peers, namespaces);
}
