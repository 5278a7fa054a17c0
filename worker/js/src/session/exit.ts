// Stores the sessions of a process that exits in its signal handler, with the events that no handler has received.
//
// A client writes events until it learns that its transport has closed. The event loop has ended, so this file reads the
// links itself and calls no code of the application. The worker that recovers a session handles its events.

import type { Socket } from "socket.io";
import { PacketType } from "socket.io-parser";
import type { Connection } from "../engine/connection.js";
import type { Engine } from "../engine/engine.js";
import { messageOf, type Report, StarlingError } from "../errors.js";
import type { Link } from "../link/link.js";
import { performance } from "../timers.js";
import type { ConnectionFrame } from "../wire/inbound.js";
import { frames } from "../wire/outbound.js";
import { namespaceOf, type Packet, typeOf } from "../wire/packet.js";
import type { Sessions } from "./sessions.js";
import { withInput } from "./unhandled.js";

/** A node reads from a closing connection for at most 4 s. */
const WAIT_MS = 5000;
const POLL_MS = 2;

export class Exit {
  readonly #links: readonly Link[];
  readonly #engine: Engine;
  readonly #sessions: Sessions;
  readonly #report: Report;
  /** The sockets whose sessions are not stored yet, with their unhandled events. */
  readonly #pending = new Map<Socket, Packet[]>();

  constructor(links: readonly Link[], engine: Engine, sessions: Sessions, report: Report) {
    this.#links = links;
    this.#engine = engine;
    this.#sessions = sessions;
    this.#report = report;
  }

  /** Blocks until the nodes have closed the connections. The worker handles no frame afterwards. */
  run(): void {
    const deadline = performance.now() + WAIT_MS;
    const sleeper = new Int32Array(new SharedArrayBuffer(4));
    for (const connection of Object.values(this.#engine.clients)) this.#add(connection);
    if (this.#pending.size === 0) return this.#flush();
    for (const link of this.#links) {
      link.halt();
      link.send(frames.stop(0));
    }
    while (this.#pending.size > 0 && performance.now() < deadline) {
      for (const link of this.#links) this.#read(link);
      this.#flush();
      Atomics.wait(sleeper, 0, 0, POLL_MS);
    }
    if (this.#pending.size > 0) {
      const message = `${this.#pending.size} clients had not left when the process exited, so their last events may be lost`;
      this.#report(new StarlingError("close_incomplete", message));
    }
    for (const socket of this.#pending.keys()) this.#store(socket);
    this.#flush();
  }

  #add(connection: Connection): void {
    for (const socket of connection.sockets) {
      if (this.#sessions.held.claimOf(socket) === undefined) continue;
      this.#pending.set(socket, []);
      if (connection.readyState !== "open") this.#store(socket);
    }
  }

  #read(link: Link): void {
    for (const frame of link.takeFrames()) {
      if (frame.kind === "evict") {
        const socket = this.#sessions.held.outdated(frame.id, frame.claim);
        if (socket) this.#store(socket);
        link.send(frames.evicted(frame.number));
      } else if ("conn" in frame) {
        const connection = this.#engine.find(link, frame.conn);
        if (connection) this.#apply(connection, frame);
      }
    }
  }

  #apply(connection: Connection, frame: ConnectionFrame): void {
    if (frame.kind === "data") {
      const type = typeOf(frame.packet.text);
      const socket = connection.entry(namespaceOf(frame.packet.text))?.socket;
      if (type === PacketType.DISCONNECT) this.#end(socket);
      else if (socket && (type === PacketType.EVENT || type === PacketType.BINARY_EVENT))
        this.#pending.get(socket)?.push(frame.packet);
    } else if (frame.kind === "disconnected") {
      this.#end(connection.entry(frame.namespace)?.socket);
    } else if (frame.kind === "closed") {
      for (const socket of connection.sockets) {
        if (frame.reason === "parse error") this.#end(socket);
        else this.#store(socket);
      }
    }
  }

  #store(socket: Socket): void {
    const input = this.#pending.get(socket);
    if (!input) return;
    this.#pending.delete(socket);
    let state = this.#sessions.saver.encode(socket);
    try {
      if (state && input.length > 0) state = withInput(state, input);
    } catch (error) {
      const message = `the last events of a client are lost, because its session cannot hold them: ${messageOf(error)}`;
      this.#report(new StarlingError("close_incomplete", message));
    }
    this.#sessions.held.park(socket, state);
  }

  #end(socket: Socket | undefined): void {
    if (socket && this.#pending.delete(socket)) this.#sessions.held.park(socket, "");
  }

  #flush(): void {
    for (const link of this.#links) link.flush();
  }
}
