// Lets the preload see a server's events before any code of the application does.

import type { Server } from "node:net";
import { TRANSPARENT } from "../engine/listeners.js";

/** Returns whether it has consumed the event. */
export type Interceptor = (event: string, args: unknown[]) => boolean;

type Emit = (this: Server, event: string, ...args: unknown[]) => boolean;

export function intercept(server: Server, interceptor: Interceptor): void {
  const own = Object.hasOwn(server, "emit") ? (server.emit as Emit) : undefined;
  const emit: Emit = function (event, ...args) {
    const inner = own ?? (Object.getPrototypeOf(server) as { emit: Emit }).emit;
    return interceptor(event, args) || inner.call(this, event, ...args);
  };
  server.emit = !own || TRANSPARENT in own ? Object.assign(emit, { [TRANSPARENT]: true }) : emit;
}
