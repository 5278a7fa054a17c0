// Holds the Socket.IO requests of a server that already listens, until it is known whether that becomes a worker's.
//
// The stock engine would admit their clients, and the worker would have to disconnect them a moment later.

import type { IncomingMessage } from "node:http";
import type { Server } from "node:net";
import { emitSoon } from "./binding.js";
import { intercept } from "./events.js";

/** Holds the requests whose URL begins with `prefix`. Returns the function that passes them on, and holds no more. */
export function holdClients(server: Server, prefix: string): () => void {
  let held: (() => void)[] | undefined = [];
  intercept(server, (event, args) => {
    if (!held || (event !== "request" && event !== "upgrade")) return false;
    const { url, socket } = args[0] as IncomingMessage;
    if (!url?.startsWith(prefix)) return false;
    // The server has removed its own listener from the connection of an upgrade.
    if (event === "upgrade") socket.on("error", () => {});
    held.push(() => socket.destroyed || emitSoon(server, event, ...args));
    return true;
  });
  return () => {
    for (const proceed of held ?? []) proceed();
    held = undefined;
  };
}
