// Records which Socket.IO servers are attached to which HTTP servers.

import type { Server as NetServer } from "node:net";
import type { Server } from "socket.io";
import { type Attachment, obstacleInServer, obstacleInSocketIo, SEVERAL_SERVERS } from "./obstacles.js";

export function pathOf({ engine }: Server): string | undefined {
  return (engine.opts as { path?: string } | undefined)?.path;
}

export class Attachments {
  readonly #byServer = new WeakMap<NetServer, Attachment[]>();
  /** The HTTP servers of each Socket.IO server, without those that are closed. */
  readonly #servers = new WeakMap<Server, Set<NetServer>>();

  add(server: NetServer, attachment: Attachment): void {
    const [all, { io }] = [this.#byServer.get(server) ?? [], attachment];
    if (all.some((known) => known.io === io)) return;
    this.#byServer.set(server, [...all, attachment]);
    const servers = this.#servers.get(io) ?? new Set();
    this.#servers.set(io, servers.add(server));
    server.on("close", () => server.listening || servers.delete(server)).on("listening", () => servers.add(server));
  }

  /** The Socket.IO server that would become the worker. */
  first(server: NetServer): Server | undefined {
    return this.#byServer.get(server)?.[0]?.io;
  }

  /** Why that one cannot become a worker, wherever `server` listens. */
  async obstacle(server: NetServer): Promise<string | undefined> {
    const [first, ...others] = this.#byServer.get(server) ?? [];
    const obstacle = obstacleInServer(server) ?? (first && (await obstacleInSocketIo(first)));
    if (obstacle || !first) return obstacle;
    if (this.#servers.get(first.io)!.size > 1) return SEVERAL_SERVERS;
    const isHidden = others.some(({ io }) => pathOf(io) === pathOf(first.io));
    return isHidden ? "it has two Socket.IO servers at one path" : undefined;
  }
}
