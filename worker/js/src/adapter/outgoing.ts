// Tracks the sockets that use `onAnyOutgoing`, so that a broadcast walks its recipients only if one of them may listen.

import type { Namespace, Socket } from "socket.io";
import { hasOwnAdapter } from "../hosts/socket_io.js";

const observers = new WeakMap<Namespace, Set<string>>();
const instrumented = new WeakSet<object>();

/** Wraps the methods on the prototype, once, because a wrapper on each socket would cost memory for every client. */
export function trackOutgoingListeners(socket: Socket): void {
  const prototype = Object.getPrototypeOf(socket) as Socket;
  if (instrumented.has(prototype)) return;
  instrumented.add(prototype);
  for (const method of ["onAnyOutgoing", "prependAnyOutgoing"] as const) {
    const original = prototype[method];
    prototype[method] = function (this: Socket, listener) {
      // The socket of a trial has an adapter of its own, and receives no broadcast.
      if (hasOwnAdapter(this)) return original.call(this, listener);
      const ids = observers.get(this.nsp) ?? new Set();
      if (!ids.has(this.id)) this.once("disconnect", () => ids.delete(this.id));
      observers.set(this.nsp, ids.add(this.id));
      return original.call(this, listener);
    };
  }
}

export function forgetOutgoingListeners(namespace: Namespace, id: string): void {
  observers.get(namespace)?.delete(id);
}

export function hasOutgoingListeners(namespace: Namespace): boolean {
  return Boolean(observers.get(namespace)?.size);
}
