// Delays clients until the application has added its `connection` listener, if it does that after `listen`.
//
// The clients that wait at the node would otherwise connect at once, and stay connected without any handlers.

import type { Namespace, Server } from "socket.io";
import { namespacesOf, parentNamespacesOf } from "../hosts/socket_io.js";
import { until } from "../wait.js";

/** Where a server has a `connection` listener: in the main namespace, only in another one, or nowhere. */
export type Listener = "/" | "*" | "none";

const WAIT_MS = 5000;

const hasListener = (namespace: Namespace) =>
  namespace.listenerCount("connection") + namespace.listenerCount("connect") > 0;

export function listenerOf(io: Server): Listener {
  if (hasListener(io.sockets)) return "/";
  return [...namespacesOf(io).values(), ...parentNamespacesOf(io)].some(hasListener) ? "*" : "none";
}

/** Waits up to 5 s for the application to add a `connection` listener, if its previous process had one. */
export async function untilListener(io: Server): Promise<void> {
  const expected = process.env.STARLING_RUN_LISTENER;
  if (expected) await until(() => ["/", expected].includes(listenerOf(io)), WAIT_MS);
}
