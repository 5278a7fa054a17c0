// Creates a namespace's sockets, new or from what a node has saved, and reports how they end.
//
// Invariant: a resumed socket always runs the middleware, whatever `skipMiddlewares` is, because a deploy may have
// changed who is allowed in.

import { randomBytes } from "node:crypto";
import type { Namespace, Socket } from "socket.io";
import { admittedConnection, Connection, connectionOf, type Entry } from "../engine/connection.js";
import type { Engine } from "../engine/engine.js";
import { messageOf, type Report, StarlingError } from "../errors.js";
import { namespaceInternals, socketInternals } from "../internals.js";
import type { Cluster } from "../link/cluster.js";
import type { LegacyRecovery } from "../upgrade/legacy_recovery.js";
import { until } from "../wait.js";
import type { Restoration } from "../wire/inbound.js";
import { frames, REPLAY, SESSION } from "../wire/outbound.js";
import { Adoption } from "../upgrade/adoption.js";
import { HeldSessions } from "./held.js";
import { hookSockets, workOf } from "./hooks.js";
import { Saver } from "./saver.js";
import { decodeState } from "./state.js";

/** How long a resumed socket's input waits for `connection` handlers that add their listeners after an `await`. */
const CONNECTION_HANDLERS_MS = 5000;
/** The reasons after which socket.io does not keep a session. */
const FINAL_REASONS = ["client namespace disconnect", "server namespace disconnect", "parse error"];

/** The private id of a session that the cluster holds. Those of socket.io are shorter. */
const newPid = () => randomBytes(16).toString("base64url");
const PID_LENGTH = newPid().length;

export interface SessionOptions {
  cluster: Cluster;
  engine: Engine;
  /** Present with `connectionStateRecovery`. */
  recovery: LegacyRecovery | undefined;
  resume: boolean;
  report: Report;
}

export class Sessions {
  readonly held: HeldSessions;
  readonly saver: Saver;
  readonly #options: SessionOptions;
  readonly #adoption: Adoption | undefined;
  readonly #hook: (socket: Socket) => void;
  /** The sockets that are in middleware, with the claim of their session. */
  readonly #entering = new WeakMap<Socket, { claim: number | undefined; resumed: boolean }>();
  readonly #restoredRooms = new WeakMap<Socket, Set<string>>();
  #emitting: Socket | undefined;

  constructor(options: SessionOptions) {
    this.#options = options;
    this.held = new HeldSessions(options.cluster);
    this.saver = new Saver(this.held, options.report);
    this.#adoption =
      options.recovery &&
      new Adoption(options.cluster, options.recovery, (socket) => {
        this.held.open(socket, 0);
        this.saver.save(socket);
      });
    this.#hook = hookSockets({ emit: this.#emit, close: this.#close }, options.resume);
  }

  /** `created` receives each socket before any middleware runs. */
  install(namespace: Namespace, created: (socket: Socket) => void): void {
    const internals = namespaceInternals(namespace);
    const { _createSocket: createSocket, run, emitReserved } = internals;
    internals._createSocket = async (client, auth) => {
      const connection: unknown = client.conn;
      if (!(connection instanceof Connection)) return createSocket.call(namespace, client, auth);
      const entry = connection.entry(namespace.name);
      // Without `auth`, socket.io does not look for a session among the workers.
      const isForNode = entry?.from || (typeof auth.pid === "string" && auth.pid.length === PID_LENGTH);
      const socket = await connection.withHeadOnly(() => createSocket.call(namespace, client, isForNode ? {} : auth));
      socket.handshake.auth = auth;
      if (entry) this.#prepare(socket, entry, created);
      return socket;
    };
    if (!this.#options.resume && !this.#options.recovery) return;
    internals.run = (socket, done) => {
      if (this.#entering.get(socket)?.resumed) socketInternals(socket).recovered = true;
      run.call(namespace, socket, done);
    };
    internals.emitReserved = (event, socket) => {
      if (!this.#entering.has(socket)) return emitReserved.call(namespace, event, socket);
      this.#announce(socket, event);
      return true;
    };
  }

  /** The socket whose `emit` has caused the current broadcast, if the cluster holds its session. */
  takeEmitting(): Socket | undefined {
    const socket = this.#emitting;
    this.#emitting = undefined;
    return this.held.claimOf(socket) !== undefined && admittedConnection(socket) ? socket : undefined;
  }

  /** Whether a socket has been in a room since before it was resumed or recovered, and so has its events. */
  isRestoredIn(socket: Socket, room: string): boolean {
    return this.#restoredRooms.get(socket)?.has(room) ?? false;
  }

  left(socket: Socket, room: string): void {
    this.#restoredRooms.get(socket)?.delete(room);
  }

  /** Ends a socket whose client has connected again. */
  evict(socket: Socket): void {
    connectionOf(socket).close();
    this.#options.engine.remove(connectionOf(socket), "transport close");
  }

  #prepare(socket: Socket, entry: Entry, created: (socket: Socket) => void): void {
    const { cluster, recovery, resume } = this.#options;
    const [connection, internals, { from }] = [connectionOf(socket), socketInternals(socket), entry];
    created(socket);
    Object.assign(entry, { socket, from: undefined });
    let claim: number | undefined;
    if (from) {
      claim = this.#restore(socket, entry.id, from);
    } else if (socket.recovered) {
      const { pid, offset } = socket.handshake.auth;
      recovery?.resume(connection, entry.namespace, String(pid), String(offset));
      entry.flags = REPLAY;
    } else {
      internals.id = entry.id;
      if (recovery && cluster.revised) [claim, internals.pid] = [0, newPid()];
    }
    if (from || socket.recovered) this.#restoredRooms.set(socket, new Set(Array.from(socket.rooms, String)));
    if (claim !== undefined) entry.flags = SESSION;
    else recovery?.track(socket);
    if (claim === undefined && !((resume || recovery) && connection.link.revised)) return;
    this.#hook(socket);
    this.#entering.set(socket, { claim, resumed: from?.claim === 0 });
  }

  /** Returns the claim of the socket's session, if the cluster holds one. */
  #restore(socket: Socket, nodeId: string, from: Restoration): number | undefined {
    const [connection, internals] = [connectionOf(socket), socketInternals(socket)];
    if (connection.readyState !== "open") return undefined;
    try {
      const { data, issued, pid, claim, id = nodeId, numbers = [] } = decodeState(from.state.toString());
      // Its events would be missing from the session.
      if (pid !== undefined && !this.#options.recovery) throw new Error("this worker has no connectionStateRecovery");
      const previous = socket.nsp.sockets.get(id);
      if (previous) this.evict(previous);
      Object.assign(internals, { id, pid, data, recovered: from.claim > 0 });
      if (from.claim === 0) Object.assign(socket.handshake, { issued, time: String(new Date(issued)) });
      void socket.join(
        [id, ...from.rooms].map((room) => numbers.find((number) => String(number) === room) ?? room) as string[],
      );
      if (connection.listenerCount("close", dropUnadmitted) === 0) connection.once("close", dropUnadmitted);
      return from.claim || claim;
    } catch (cause) {
      const message = `a socket could not be restored, so its client must reconnect: ${messageOf(cause)}`;
      this.#options.report(new StarlingError("recovery_failed", message, { cause }));
      if (from.claim > 0) this.held.discard(socket.nsp.name, nodeId, from.claim);
      return void connection.close();
    }
  }

  /** Emits `connect` or, after that, `connection`. */
  #announce(socket: Socket, event: string): void {
    const [{ claim, resumed }, work] = [this.#entering.get(socket)!, workOf(socket)!];
    if (event === "connect") {
      if (claim !== undefined) this.held.open(socket, claim);
      else if (socketInternals(socket).pid) this.#adoption?.add(socket);
      return work.emit(socket.nsp, event, [socket]);
    }
    this.#entering.delete(socket);
    try {
      work.emit(socket.nsp, event, [socket]);
    } finally {
      this.saver.save(socket);
      const { link, conn } = connectionOf(socket);
      if (resumed)
        void until(() => !work.busy, CONNECTION_HANDLERS_MS).then(() =>
          link.send(frames.resumed(conn, socket.nsp.name)),
        );
    }
  }

  readonly #emit = (socket: Socket, args: [string, ...unknown[]], proceed: () => boolean): boolean => {
    // A handler that outlasts the move still reaches the client.
    if (connectionOf(socket).released && typeof args.at(-1) !== "function")
      return socket.nsp.to(socket.id).emit(...args);
    this.#emitting = socket;
    try {
      return proceed();
    } finally {
      this.#emitting = undefined;
    }
  };

  readonly #close = (socket: Socket, reason: string, proceed: () => void): void => {
    const [connection, rooms] = [connectionOf(socket), [...socket.rooms]];
    // socket.io now leaves all rooms, which the session must keep.
    const entry = connection.entry(socket.nsp.name);
    if (entry?.socket === socket) entry.admitted = false;
    try {
      proceed();
    } finally {
      if (!connection.released && this.held.claimOf(socket) !== undefined) {
        this.held.park(socket, FINAL_REASONS.includes(reason) ? "" : this.saver.encode(socket, rooms));
      }
      this.held.forget(socket);
      this.#adoption?.remove(socket);
      this.saver.forget(socket);
    }
  };
}

/** socket.io cleans up only when a socket's middleware ends, and by then its successor may have the same id. */
function dropUnadmitted(this: Connection): void {
  for (const socket of this.sockets) {
    if (socket.rooms.size === 0 || socket.nsp.sockets.has(socket.id)) continue;
    socketInternals(socket)._cleanup();
    socketInternals(socket).id = newPid();
  }
}
