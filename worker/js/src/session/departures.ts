// The connections that this worker has released for a move to another worker, until their node reports the outcome.
//
// Invariants:
// - A session that ends between two workers gets one `disconnect` here with its real reason, because no other worker has
//   a socket for it.
// - If a connection ends before its node has read the release, its sessions are stored for recovery, because that
//   node has ignored the last `SAVE`.

import type { Socket } from "socket.io";
import type { Connection } from "../engine/connection.js";
import type { Engine } from "../engine/engine.js";
import { emitEnd } from "../hosts/socket_io.js";
import { type Link, rethrow } from "../link/link.js";
import type { Moved } from "../wire/inbound.js";
import { cleanUp } from "./forwarding.js";

/** A socket as it was before the `disconnect` handlers of its move, which may have cleared its `data`. */
interface Snapshot {
  readonly socket: Socket;
  readonly rooms: Set<string>;
  readonly data: unknown;
}

interface Departure {
  readonly connection: Connection;
  readonly sockets: Snapshot[];
  readonly parks: (() => void)[];
}

export class Departures {
  readonly #engine: Engine;
  readonly #links = new Map<Link, { all: Map<number, Departure>; awaited: Set<number> }>();

  constructor(engine: Engine) {
    this.#engine = engine;
  }

  /** Whether the node is still looking for the next worker of a connection. */
  awaits(link: Link): boolean {
    return Boolean(this.#links.get(link)?.awaited.size);
  }

  /**
   * Records a connection that was released for a move to another worker. `deferPark` returns a function that stores a
   * socket's present state for recovery (PARK). Only with `reportsEnd` does the end of a session concern the application.
   */
  add(connection: Connection, reportsEnd: boolean, deferPark: (socket: Socket) => () => void): void {
    const { link, conn } = connection;
    const ofLink = this.#links.get(link) ?? { all: new Map<number, Departure>(), awaited: new Set<number>() };
    this.#links.set(link, ofLink);
    const connected = connection.sockets.filter((it) => it.connected);
    const sockets = reportsEnd ? connected.map(snapshotOf) : [];
    ofLink.all.set(conn, { connection, sockets, parks: connected.map(deferPark) });
    ofLink.awaited.add(conn);
  }

  /**
   * Stores a connection's sessions for recovery, because it closed before its node learned that this worker had
   * released it for a move to another worker. The node still sends `MOVED` afterwards.
   */
  closed(link: Link, conn: number): void {
    for (const park of this.#links.get(link)?.all.get(conn)?.parks.splice(0) ?? []) park();
  }

  moved(link: Link, { conn, pending, ended, reason }: Moved): void {
    const ofLink = this.#links.get(link);
    const departure = ofLink?.all.get(conn);
    if (!ofLink || !departure) return;
    ofLink.awaited.delete(conn);
    if (pending) return;
    ofLink.all.delete(conn);
    const sockets = departure.sockets.filter(({ socket }) => ended.includes(socket.nsp.name));
    this.#end({ ...departure, sockets }, reason);
  }

  /** Ends the sessions of a node that is gone. */
  linkLost(link: Link): void {
    const departures = this.#links.get(link)?.all.values() ?? [];
    this.#links.delete(link);
    for (const departure of departures) this.#end(departure, "transport close");
  }

  #end({ connection, sockets }: Departure, reason: string): void {
    for (const snapshot of sockets) {
      try {
        connection.inScope(() => cleanUp(snapshot.socket, () => disconnect(snapshot, reason)));
      } catch (error) {
        rethrow(error);
      }
    }
    this.#engine.awaitWork(connection);
  }
}

function snapshotOf(socket: Socket): Snapshot {
  const data: unknown = socket.data;
  const isPlain = typeof data === "object" && data !== null && Object.getPrototypeOf(data) === Object.prototype;
  return { socket, rooms: new Set(socket.rooms), data: isPlain ? { ...data } : data };
}

/** The adapter no longer has the socket, and may have a recovered one with its id. */
function disconnect({ socket, rooms, data }: Snapshot, reason: string): void {
  socket.data = data;
  Object.defineProperty(socket, "rooms", { value: rooms, configurable: true });
  emitEnd(socket, "disconnecting", reason);
  Object.defineProperty(socket, "rooms", { value: new Set() });
  emitEnd(socket, "disconnect", reason);
}
