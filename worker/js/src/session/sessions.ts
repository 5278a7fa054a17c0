// Creates a namespace's sockets, new or from what a node has saved, and reports how they end.
//
// Invariant: a resumed socket always runs the middleware, whatever `skipMiddlewares` is, because a deploy may have
// changed who is allowed in.

import type { Namespace, Socket } from "socket.io";
import { admittedConnection, Connection, connectionOf, type Entry } from "../engine/connection.js";
import type { Engine } from "../engine/engine.js";
import { announceJoin } from "../engine/late_joins.js";
import { markUntyped } from "../engine/untyped_rooms.js";
import { BEFORE_MOVE, type Group } from "../engine/work.js";
import { messageOf, type Report, StarlingError } from "../errors.js";
import {
  discardSocket,
  hasMiddleware,
  overrideAdmission,
  setId,
  setPrivateId,
  setRecovered,
} from "../hosts/socket_io.js";
import type { Cluster } from "../link/cluster.js";
import { Identities, type Identity } from "../presence/identities.js";
import { takeRandom } from "../random.js";
import { soon } from "../timers.js";
import type { Restoration } from "../wire/inbound.js";
import { frames, SESSION } from "../wire/outbound.js";
import type { Packet } from "../wire/packet.js";
import { namesOf } from "../wire/room_names.js";
import { parseTypedName } from "../wire/room_types.js";
import { Assignments } from "./assignments.js";
import { cleanUp } from "./forwarding.js";
import { HeldSessions } from "./held.js";
import { hookSockets } from "./hooks.js";
import { OwnProperties } from "./own_properties.js";
import { Properties, type SavedProperties } from "./properties.js";
import { Saver } from "./saver.js";
import { decodeState, type State } from "./state.js";
import { runTrial } from "./trial.js";
import { inputOf } from "./unhandled.js";

/** How long a resumed socket's input waits for `connection` handlers that add their listeners after an `await`. */
const CONNECTION_HANDLERS_MS = 5000;
/** The reasons after which socket.io does not keep a session. */
const FINAL_REASONS = ["client namespace disconnect", "server namespace disconnect", "parse error"];

/**
 * The private id of a session that the cluster holds. Those of socket.io are shorter. It begins with the time, so that a
 * node waits for the record of a session that has only just begun.
 */
function newPid(): string {
  const bytes = takeRandom(16);
  bytes.writeUInt16BE(Math.floor(Date.now() / 1000) & 0xffff);
  return bytes.toString("base64url");
}

export interface SessionOptions {
  cluster: Cluster;
  engine: Engine;
  /** Whether the server has `connectionStateRecovery`. */
  hasRecovery: boolean;
  resume: boolean;
  /** `replays` returns whether stored events are replayed in `room` or, without a room, in the whole namespace. */
  rules: { readonly hasReplay: boolean; replays(room: string | undefined): boolean };
  report: Report;
}

/** A socket with a session that is in middleware. */
interface Entering {
  claim: number | undefined;
  resumed: boolean;
  /** The properties that a resumed socket had on the previous worker. */
  properties?: SavedProperties | undefined;
  /** Present if the socket has moved here for a routing key. */
  assigned?: State["assigned"];
  /** The identity in the saved state. */
  identity?: Identity | undefined;
  /** The fields of the saved `data` of an identified socket, before any middleware has run. */
  fields?: [string, unknown][] | undefined;
  /** The client's events that the previous worker has left unhandled. */
  input: Packet[];
  /** The middleware has named another user than that of the session which the socket was about to recover. */
  isOtherUser?: boolean;
}

export class Sessions {
  readonly held: HeldSessions;
  readonly saver: Saver;
  readonly #options: SessionOptions;
  readonly #properties: Properties | undefined;
  readonly #own = new OwnProperties();
  readonly #assignments: Assignments;
  readonly #identities = new Identities();
  readonly #hookPlain = hookSockets();
  readonly #hookSession: (socket: Socket) => void;
  readonly #entering = new WeakMap<Socket, Entering>();
  readonly #restoredRooms = new WeakMap<Socket, Set<string>>();
  /** The recovered sockets whose ADMIT may cross the end of their connection. */
  readonly #unconfirmed = new Set<Socket>();
  #emitting: Socket | undefined;

  constructor(options: SessionOptions) {
    this.#options = options;
    this.held = new HeldSessions(options.cluster, (socket) => this.saver.saveAfterEmit(socket));
    this.#properties = options.resume ? new Properties(this.#own, options.report) : undefined;
    this.#assignments = new Assignments(this.#own, options.report);
    this.saver = new Saver(this.held, this.#identities, this.#properties, options.report);
    this.#hookSession = hookSockets({ emit: this.#emit, close: this.#close, ack: (it) => this.saver.saveBeforeReply(it) });
  }

  /** Whether the nodes store the sessions of new sockets for connection state recovery. */
  get hasRecovery(): boolean {
    return this.#options.hasRecovery;
  }

  /** `created` receives each socket before any middleware runs. */
  install(namespace: Namespace, created: (socket: Socket) => void): void {
    overrideAdmission(namespace, (stock) => ({
      add: async (client, auth, added) => {
        const connection: unknown = client.conn;
        if (!(connection instanceof Connection)) return stock.add(client, auth, added);
        const entry = connection.entry(namespace.name);
        if (!connection.isTrial && !entry?.isVerification) return stock.add(client, auth, added);
        const socket = await stock.createSocket(client, {});
        socket.handshake.auth = auth;
        if (entry) this.#try(socket, entry);
      },
      createSocket: async (client, auth) => {
        const connection: unknown = client.conn;
        if (!(connection instanceof Connection)) return stock.createSocket(client, auth);
        const entry = connection.entry(namespace.name);
        // Pass no `auth` if the nodes restore sessions, because socket.io would use it to look for one in the adapter.
        const lookup = entry?.from || this.hasRecovery ? {} : auth;
        const socket = await connection.withHeadOnly(() => stock.createSocket(client, lookup));
        socket.handshake.auth = auth;
        if (entry) this.#prepare(socket, entry, created);
        return socket;
      },
      runMiddleware: (socket, done) => {
        const entering = this.#entering.get(socket);
        if (entering?.resumed && !entering.assigned) setRecovered(socket, true);
        if (!hasMiddleware(namespace) || !(socket.conn instanceof Connection)) return stock.runMiddleware(socket, done);
        const { work } = connectionOf(socket);
        let group: Group | undefined = work.begin("middleware");
        stock.runMiddleware(socket, (error) => {
          work.end(group);
          group = undefined;
          if (this.#entering.get(socket)?.isOtherUser) this.#decline(socket);
          else done(error);
        });
      },
      announce: (event, socket) => {
        if (!(socket?.conn instanceof Connection)) return stock.announce(event, socket);
        if (this.#entering.has(socket)) {
          this.#announce(socket, event);
        } else {
          if (event === "connect") this.#identities.send(socket);
          connectionOf(socket).work.emit(namespace, event, [socket]);
          if (event !== "connect" && connectionOf(socket).link.movesSockets) this.#assignments.connected(socket);
        }
        return true;
      },
    }));
  }

  /** Leaves the sessions of all later sockets to the application's adapter. */
  endRecovery(): void {
    this.#options.hasRecovery = false;
  }

  identify(socket: Socket, identity: Identity): void {
    if (!socket.connected) this.#checkUser(socket, identity);
    if (!this.#identities.set(socket, identity) || !socket.connected) return;
    // The state comes first, so that a crash between the two frames cannot undo a sign-out.
    this.saver.saveChange(socket);
    this.#identities.send(socket);
  }

  /**
   * Whether the node may already have dropped this recoverable socket, so that a JOIN for it would make its next
   * recovery fail. That is possible until the node confirms the socket's admission (ADMIT). After that, the node keeps
   * a closed socket for its worker.
   */
  mayEndAnyTime(socket: Socket): boolean {
    return this.#unconfirmed.has(socket) && this.held.claimOf(socket) !== undefined && socket.rooms.has(socket.id);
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

  /** Sends the state of a socket that leaves for the worker of a routing key. */
  saveForKey(socket: Socket): void {
    this.saver.saveForKey(socket, this.#assignments.of(socket));
  }

  noteLeftBehind(connection: Connection, names: readonly string[]): void {
    this.#assignments.noteLeftBehind(connection, names);
  }

  /** Ends a socket and its connection, and keeps its session. */
  evict(socket: Socket): void {
    connectionOf(socket).close();
    this.#options.engine.remove(connectionOf(socket), "transport close");
  }

  #prepare(socket: Socket, entry: Entry, created: (socket: Socket) => void): void {
    const [{ hasRecovery, resume }, { from }] = [this.#options, entry];
    created(socket);
    this.#own.created(socket);
    Object.assign(entry, { socket, from: undefined });
    let claim: number | undefined;
    const restored = from && this.#restore(socket, entry.id, from);
    if (from) {
      claim = restored && (from.claim || restored.claim);
    } else if (!socket.recovered) {
      setId(socket, entry.id);
      if (this.#options.rules.hasReplay) entry.beforeAdmit = this.#announceRooms;
      if (hasRecovery) {
        claim = 0;
        setPrivateId(socket, newPid());
      }
    }
    if (from || socket.recovered) this.#restoredRooms.set(socket, new Set(namesOf(socket.rooms)));
    if (claim !== undefined) entry.flags = SESSION;
    if (!from && claim === undefined && !resume && !hasRecovery) return this.#hookPlain(socket);
    this.#hookSession(socket);
    const resumed = from?.claim === 0;
    const properties = resumed ? restored : undefined;
    const fields = restored?.identity && Object.entries((socket.data ?? {}) as object);
    const input = restored ? inputOf(restored) : [];
    const assigned = resumed ? restored?.assigned : undefined;
    this.#entering.set(socket, { claim, resumed, properties, assigned, identity: restored?.identity, fields, input });
  }

  /** Takes the session from a socket of another user, so that the rest of the middleware does not see it. */
  #checkUser(socket: Socket, { user }: Identity): void {
    const entering = this.#entering.get(socket);
    if (!entering?.identity || entering.resumed || entering.isOtherUser || user === entering.identity.user) return;
    entering.isOtherUser = true;
    emptyData(socket, entering.fields ?? []);
    setRecovered(socket, false);
    drop(socket);
  }

  /** Refuses a client's recovery of another user's session, which stays stored. The node then starts a new session. */
  #decline(socket: Socket): void {
    const [connection, { name }] = [connectionOf(socket), socket.nsp];
    const entry = connection.entry(name);
    drop(socket);
    if (connection.readyState !== "open" || entry?.socket !== socket) return;
    connection.exit(name);
    connection.link.send(frames.decline(connection.conn, name));
  }

  /** Runs the middleware for a trial or a verification. */
  #try(socket: Socket, entry: Entry): void {
    const [connection, { id, namespace, from }] = [connectionOf(socket), entry];
    if (entry.isVerification) {
      const userOf = (accepted: boolean) => (accepted && this.#identities.of(socket)?.user) || "";
      runTrial(socket, (accepted) => connection.concludeVerification(entry, userOf(accepted)));
    } else if (from) {
      const restore = () => this.#restoreForTrial(socket, id, from);
      runTrial(socket, (accepted) => connection.concludeTrial(namespace, accepted), restore);
    }
  }

  /** Throws if this worker cannot serve the session. */
  #decode(from: Restoration): State {
    const state = decodeState(from.state.toString());
    // Its events would be missing from the session.
    if (state.pid !== undefined && !this.hasRecovery) throw new Error("this worker has no connectionStateRecovery");
    if (state.assigned && state.data === undefined && from.claim > 0) throw new Error("its data was not saved");
    return state;
  }

  #restoreForTrial(socket: Socket, nodeId: string, from: Restoration): void {
    applyState(socket, nodeId, from, this.#decode(from));
    setRecovered(socket, true);
  }

  #restore(socket: Socket, nodeId: string, from: Restoration): State | undefined {
    const connection = connectionOf(socket);
    if (connection.readyState !== "open") return undefined;
    try {
      const state = this.#decode(from);
      const previous = socket.nsp.sockets.get(state.id ?? nodeId);
      if (previous) this.evict(previous);
      applyState(socket, nodeId, from, state);
      if (connection.listenerCount("close", dropUnadmitted) === 0) connection.once("close", dropUnadmitted);
      return state;
    } catch (cause) {
      const message = `a socket could not be restored, so its client must reconnect: ${messageOf(cause)}`;
      this.#options.report(new StarlingError("recovery_failed", message, { cause }));
      if (from.claim > 0) this.held.discard(socket.nsp.name, nodeId, from.claim);
      return void connection.close();
    }
  }

  /** Emits `connect` or, after that, `connection`. */
  #announce(socket: Socket, event: string): void {
    const { claim, resumed, properties, assigned, identity, input } = this.#entering.get(socket)!;
    const { link, work } = connectionOf(socket);
    if (event === "connect") {
      if (claim !== undefined) this.held.open(socket, claim);
      // The middleware of a resumed socket has seen the first handshake, which knows of no later sign-out.
      if (identity && (resumed || !this.#identities.of(socket))) this.#identities.set(socket, identity);
      this.#identities.send(socket);
      if (claim && !resumed) {
        this.#unconfirmed.add(socket);
        void link.sync().then(() => this.#unconfirmed.delete(socket));
      }
      return work.emit(socket.nsp, event, [socket]);
    }
    this.#entering.delete(socket);
    try {
      work.emit(socket.nsp, event, [socket]);
    } finally {
      this.#properties?.connected(socket, properties);
      if (link.movesSockets) this.#assignments.connected(socket, assigned);
      if (claim !== undefined || this.#options.resume || this.hasRecovery) this.saver.save(socket);
      for (const packet of input) soon(() => socket.connected && connectionOf(socket).receive(packet));
      if (resumed) void work.idle(BEFORE_MOVE, CONNECTION_HANDLERS_MS).then(() => this.#endMove(socket, properties));
    }
  }

  /**
   * Completes a socket's move to this worker, so that the node forwards the client's packets again. Closes the
   * connection instead if the socket lacks a property that the application had set on the previous worker.
   */
  #endMove(socket: Socket, properties: SavedProperties = {}): void {
    const connection = connectionOf(socket);
    if (socket.connected && this.#properties?.areRestored(socket, properties) === false) return this.evict(socket);
    connection.link.send(frames.resumed(connection.conn, socket.nsp.name));
  }

  readonly #announceRooms = (socket: Socket, rooms: string[]): void => {
    for (const room of [undefined, ...new Set(namesOf(rooms))])
      if (this.#options.rules.replays(room)) announceJoin(connectionOf(socket), socket.nsp.name, room);
  };

  readonly #emit = (socket: Socket, args: [string, ...unknown[]], proceed: () => boolean): boolean => {
    this.saver.saveBeforeReply(socket);
    // A handler that outlasts the move still reaches the client.
    if (connectionOf(socket).released === "resume" && typeof args.at(-1) !== "function")
      return socket.nsp.to(socket.id).emit(...args);
    this.#emitting = socket;
    try {
      return proceed();
    } finally {
      this.#emitting = undefined;
    }
  };

  readonly #close = (socket: Socket, reason: string, proceed: () => void): void => {
    const [connection, rooms, identity] = [connectionOf(socket), [...socket.rooms], this.#identities.of(socket)];
    // socket.io now leaves all rooms, which the session must keep.
    const entry = connection.entry(socket.nsp.name);
    if (entry?.socket === socket) entry.admitted = false;
    try {
      if (connection.released) cleanUp(socket, proceed);
      else proceed();
    } finally {
      if (!connection.released && this.held.claimOf(socket) !== undefined) {
        // A late call would act on a recovered socket with the same id.
        socket.leave = doNothing;
        this.held.park(socket, FINAL_REASONS.includes(reason) ? "" : this.saver.encode(socket, rooms, identity));
      }
      this.held.forget(socket);
      this.saver.forget(socket);
    }
  };
}

function doNothing(): void {}

/** Removes the saved fields from `data`. Those that the middleware has just assigned stay, because it may read them. */
function emptyData(socket: Socket, saved: [string, unknown][]): void {
  const data = socket.data as Record<string, unknown>;
  if (!data || Object.getPrototypeOf(data) !== Object.prototype) return void (socket.data = {});
  for (const [name, value] of saved) if (Object.is(data[name], value)) Reflect.deleteProperty(data, name);
}

function applyState(socket: Socket, nodeId: string, from: Restoration, state: State): void {
  const { data, issued, id = nodeId, numbers = [] } = state;
  const recovered = from.claim > 0;
  // The node has found a recovered session by the private id in the client's CONNECT.
  setPrivateId(socket, recovered ? (socket.handshake.auth.pid ?? state.pid) : state.pid);
  setId(socket, id);
  setRecovered(socket, recovered);
  if (recovered || !state.assigned) socket.data = data;
  if (!recovered) Object.assign(socket.handshake, { issued, time: String(new Date(issued)) });
  const rooms = [id, ...from.rooms].map(parseTypedName).map(({ room, isUntyped }) => {
    if (!isUntyped) return room;
    markUntyped(socket, room);
    return numbers.find((number) => String(number) === room) ?? room;
  });
  void socket.join(rooms as string[]);
}

/** socket.io cleans up only when a socket's middleware ends, and by then its successor may have the same id. */
function dropUnadmitted(this: Connection): void {
  for (const socket of this.sockets) if (socket.rooms.size > 0 && !socket.nsp.sockets.has(socket.id)) drop(socket);
}

/** Removes a socket that is not admitted. It gets another id, so that late calls do not act on its session. */
function drop(socket: Socket): void {
  if (socket.nsp.sockets.has(socket.id)) setId(socket, newPid());
  discardSocket(socket);
  setId(socket, newPid());
}
