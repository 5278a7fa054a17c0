// The socket.io adapter of one namespace. Its tables hold this worker's sockets; the nodes do the fan-out.
//
// Invariant: an operation sends its frame before it returns and before the tables emit their events, so the frames are
// in the order in which a stock server would apply the operations.

import { AsyncResource } from "node:async_hooks";
import type { Namespace, Socket } from "socket.io";
import { Adapter, type BroadcastOptions, type Room } from "socket.io-adapter";
import type { Packet as SocketPacket } from "socket.io-parser";
import { admittedConnection, Connection, connectionOf } from "../engine/connection.js";
import type { Engine } from "../engine/engine.js";
import { announceJoin } from "../engine/late_joins.js";
import { forgetUntyped, isTyped, markUntyped, namesFor } from "../engine/untyped_rooms.js";
import { type Report, StarlingError } from "../errors.js";
import { notifyOutgoing, peerReceiverOf, senderOf, writePacket } from "../hosts/socket_io.js";
import type { Cluster } from "../link/cluster.js";
import { type Link, rethrow } from "../link/link.js";
import type { Codec } from "../parser.js";
import type { Sessions } from "../session/sessions.js";
import { frames, LOCAL, type Target, VOLATILE } from "../wire/outbound.js";
import { isProcessOnly, namesOf } from "../wire/room_names.js";
import { parseTypedName, roomsMeantBy, targetOf, twinOf, typedNameOf, typeOf } from "../wire/room_types.js";
import type { Broadcaster } from "./broadcaster.js";
import type { StopDisconnects } from "./stop_disconnects.js";
import { LazyPromise } from "./lazy.js";
import type { Migration } from "./migration.js";
import { forgetOutgoingListeners, hasOutgoingListeners, trackOutgoingListeners } from "./outgoing.js";
import type { Peers } from "./peers.js";
import { unwatched } from "./room_reads.js";
import { flagsOf, spellingsOf } from "./rooms.js";

/** A query to the other workers. `typed` repeats the room names with their types (number or text). */
type Query = Target & { typed?: Pick<Target, "rooms" | "except">; roomsOnly?: boolean };

export interface Services {
  id: string;
  report: Report;
  migration: Migration;
  codec: Codec;
  cluster: Cluster;
  engine: Engine;
  broadcaster: Broadcaster;
  stopDisconnects: StopDisconnects;
  peers: Peers;
  sessions: Sessions;
}

/** `namespace.adapter` is that of the application if the worker keeps it. */
const adapters = new WeakMap<Namespace, StarlingAdapter>();

export class StarlingAdapter extends Adapter {
  declare readonly nsp: Namespace;
  /** How long a call waits for other workers, in ms. */
  requestsTimeout = 5000;
  /** Runs the handlers for the `serverSideEmit` of another worker. */
  readonly emitFromPeer: (args: unknown[]) => void;
  readonly #services: Services;

  constructor(namespace: Namespace, services: Services) {
    super(namespace);
    this.#services = services;
    this.emitFromPeer = peerReceiverOf(namespace);
    adapters.set(namespace, this);
    services.sessions.install(namespace, trackOutgoingListeners);
  }

  get uid(): string {
    return this.#services.id;
  }

  get pubClient(): undefined {
    const message = "Starling's adapter has no pubClient or subClient: create a Redis client of your own";
    return void this.#services.report(new StarlingError("unsupported", message));
  }

  get subClient(): undefined {
    return this.pubClient;
  }

  override serverCount(): Promise<number> {
    return Promise.resolve(this.#services.peers.count + 1);
  }

  override addAll(id: string, rooms: Set<Room>): Promise<void> | void {
    if (this.#services.broadcaster.rules.hasReplay) this.#announceJoins(id, rooms);
    this.#sendChange(id, "join", rooms);
    this.joined(id, rooms);
    return this.#applied(id);
  }

  override del(id: string, room: Room): Promise<void> | void {
    this.#sendChange(id, "leave", [room]);
    this.left(id, [room]);
    return this.#applied(id);
  }

  override delAll(id: string): void {
    if (admittedConnection(this.nsp.sockets.get(id))) this.#sendChange(id, "leave", this.sids.get(id) ?? []);
    // A socket that middleware refuses never emits `disconnect`.
    if (!this.nsp.sockets.get(id)?.connected) forgetOutgoingListeners(this.nsp, id);
    unwatched(() => super.delAll(id));
  }

  /** Records a join that the node already has. */
  joined(id: string, rooms: Set<Room>): void {
    const socket = this.nsp.sockets.get(id);
    if (socket) this.#services.sessions.saver.touch(socket);
    void unwatched(() => super.addAll(id, rooms));
  }

  /**
   * Adds a socket to the rooms that its node has reported in a JOINED frame. A numeric name without a type means both
   * the room 7 and the room "7", so it is skipped if the socket is already in either.
   */
  joinedAtNode(socket: Socket, names: string[]): void {
    for (const { room, isUntyped } of names.map(parseTypedName)) {
      if (isUntyped && (socket.rooms.has(room) || socket.rooms.has(twinOf(room)))) continue;
      if (isUntyped) markUntyped(socket, room);
      this.joined(socket.id, new Set([room]));
    }
  }

  /** Records a leave that the node already has. */
  left(id: string, rooms: Room[]): void {
    const socket = this.nsp.sockets.get(id);
    if (socket) for (const room of namesOf(rooms)) this.#services.sessions.left(socket, room);
    for (const room of rooms) {
      const keys = keysToLeave(socket, room);
      if (socket) forgetUntyped(socket, room);
      for (const key of keys) void unwatched(() => super.del(id, key));
    }
  }

  override broadcast(packet: SocketPacket, options: BroadcastOptions): void {
    packet.nsp = this.nsp.name;
    const { broadcaster, codec, sessions } = this.#services;
    const direct = sessions.takeEmitting();
    if (packet.id !== undefined || (direct && options.flags?.volatile)) return this.#write(packet, options);
    if (direct) {
      const encoded = codec.encode(packet);
      notifyOutgoing(direct, packet);
      return sessions.held.emit(direct, encoded);
    }
    const target = targetOf(packet.nsp, options);
    const flags = flagsOf(options) | (isProcessOnly(target.rooms) ? LOCAL : 0);
    const encoded = codec.encode(packet);
    this.#notifyOutgoing(packet, options);
    broadcaster.broadcast(target, flags, encoded, eventOf(packet), senderOf(options.flags));
  }

  /**
   * Sends a broadcast of the application's adapter to this worker's sockets, through the nodes that have any. It has no
   * position, because no node could replay it. With `concernsSessions` all nodes get it, so that none of them recovers
   * a session that has missed it.
   */
  deliver(packet: SocketPacket, options: BroadcastOptions, concernsSessions: boolean): void {
    packet.nsp = this.nsp.name;
    const { broadcaster, cluster, codec, engine } = this.#services;
    if (broadcaster.rules.retains(eventOf(packet)))
      broadcaster.retain(targetOf(packet.nsp, options), false, codec.encode(packet));
    const hasMembers = options.rooms.size === 0 || [...options.rooms].some((room) => this.rooms.has(room));
    const links = cluster.links.filter((link) => concernsSessions || (hasMembers && engine.has(link)));
    if (links.length === 0) return;
    const flags = flagsOf(options) | LOCAL;
    const frame = frames.broadcast(targetOf(packet.nsp, options), flags, codec.encode(packet));
    this.#notifyOutgoing(packet, options);
    if (concernsSessions) cluster.sendToAll(frame, Boolean(flags & VOLATILE));
    else for (const link of links) link.send(frame, Boolean(flags & VOLATILE));
  }

  override broadcastWithAck(
    packet: SocketPacket,
    options: BroadcastOptions,
    countClients: (count: number) => void,
    ack: (...args: unknown[]) => void,
  ): void {
    options = this.#scoped(options);
    packet.nsp = this.nsp.name;
    const { broadcaster, codec, peers } = this.#services;
    const [target, encoded] = [targetOf(packet.nsp, options), codec.encode(packet)];
    this.#notifyOutgoing(packet, options);
    if (!options.flags?.local) this.#services.migration.noteRequest("a broadcast with acks");
    // socket.io waits for one count per worker, but the nodes count the clients of all workers together.
    for (let peer = 0; peer < peers.count; peer++) countClients(0);
    const recipientsAt = (link: Link) =>
      this.select(options).filter((socket) => connectionOf(socket).link === link).length;
    const isForOwnSockets = () => options.rooms.size > 0 && [...options.rooms].every((id) => this.nsp.sockets.has(id));
    // The callback runs in the caller's asynchronous context instead of that of a link.
    const listener = { counted: AsyncResource.bind(countClients), ack: AsyncResource.bind(ack), recipientsAt, isForOwnSockets };
    broadcaster.broadcastWithAck(target, flagsOf(options), encoded, options.flags?.timeout ?? 0, listener);
    if (broadcaster.rules.retains(eventOf(packet))) broadcaster.retain(target, false, encoded);
  }

  override addSockets(options: BroadcastOptions, rooms: Room[]): void {
    options = this.#scoped(options);
    this.#sendBulk(frames.bulkJoin(targetOf(this.nsp.name, options, rooms), flagsOf(options) & LOCAL, namesOf(rooms)));
    for (const socket of this.select(options)) if (socket.connected) this.joined(socket.id, new Set(rooms));
  }

  override delSockets(options: BroadcastOptions, rooms: Room[]): void {
    options = this.#scoped(options);
    this.#sendBulk(frames.bulkLeave(targetOf(this.nsp.name, options, rooms), flagsOf(options) & LOCAL, namesOf(rooms)));
    for (const socket of this.select(options)) this.left(socket.id, rooms);
  }

  override disconnectSockets(options: BroadcastOptions, close: boolean): void {
    options = this.#scoped(options);
    const { stopDisconnects } = this.#services;
    if (stopDisconnects.covers(options)) return this.#closeTransports(options, close);
    if (!options.flags?.local) this.#sendBulk(frames.bulkDisconnect(targetOf(this.nsp.name, options), close));
    for (const socket of this.select(options)) stopDisconnects.runAsFinal(() => socket.disconnect(close));
  }

  /** Makes the clients of a stopping process reconnect. They keep their sessions, which `disconnect` would end. */
  #closeTransports(options: BroadcastOptions, close: boolean): void {
    const { stopDisconnects, peers, sessions } = this.#services;
    if (!options.flags?.local && peers.count > 0) stopDisconnects.reportLimit();
    for (const socket of this.select(options)) {
      if (sessions.held.claimOf(socket) === undefined) socket.disconnect(close);
      else sessions.evict(socket);
    }
  }

  override async fetchSockets(options: BroadcastOptions): Promise<unknown[]> {
    options = this.#scoped(options);
    const local: unknown[] = this.select(options);
    if (options.flags?.local) return local;
    const noteResult = this.#services.stopDisconnects.beginFetch(options);
    const { namespace, rooms, except } = targetOf(this.nsp.name, options);
    const typed = { rooms: [...options.rooms].map(typedNameOf), except: [...(options.except ?? [])].map(typedNameOf) };
    const remote = await this.#request("fetchSockets", { namespace, rooms, except, typed }, options.flags?.timeout);
    noteResult(remote);
    return local.concat(remote);
  }

  /** The rooms of all workers' sockets, as with the Redis adapter. */
  async allRooms(): Promise<Set<Room>> {
    const [local, query] = [
      unwatched(() => [...this.rooms.keys()]),
      { namespace: this.nsp.name, rooms: [], except: [], roomsOnly: true },
    ];
    const remote = (await this.#request("allRooms", query)) as { rooms: Room[] }[];
    return new Set(local.concat(remote.flatMap(({ rooms }) => rooms)));
  }

  override async sockets(rooms: Set<Room>): Promise<Set<string>> {
    const sockets = (await this.fetchSockets({ rooms })) as { id: string }[];
    return new Set(sockets.map(({ id }) => id));
  }

  override serverSideEmit(args: unknown[]): void {
    const { peers, migration } = this.#services;
    const namespace = this.nsp.name;
    const ack = args.at(-1);
    if (typeof ack !== "function") {
      migration.serverSideEmit(namespace, args);
      return peers.send("serverSideEmit", { namespace, args });
    }
    migration.noteRequest("serverSideEmit with an ack");
    peers
      .request("serverSideEmit", { namespace, args: args.slice(0, -1) }, this.requestsTimeout)
      .then(({ results, error }) => void ack(error ?? null, results))
      .catch(rethrow);
  }

  /** This worker's connected sockets that the options address. */
  select({ rooms, except }: { rooms: Iterable<Room>; except?: Iterable<Room> }): Socket[] {
    const [wanted, excluded] = [[...rooms], this.#membersOf([...(except ?? [])])];
    const ids = wanted.length > 0 ? this.#membersOf(wanted) : this.nsp.sockets.keys();
    return [...ids].flatMap((id) => (excluded.has(id) ? [] : (this.nsp.sockets.get(id) ?? [])));
  }

  #membersOf(rooms: Room[]): Set<string> {
    const idsIn = (key: Room) => unwatched(() => [...(this.rooms.get(key) ?? [])]);
    const isUntypedIn = (room: Room, socket: Socket | undefined) => socket && !isTyped(socket, room);
    const idsOf = (room: Room) =>
      typeOf(room)
        ? idsIn(room).concat(idsIn(twinOf(room)).filter((id) => isUntypedIn(room, this.nsp.sockets.get(id))))
        : [...spellingsOf([room])].flatMap(idsIn);
    return new Set(rooms.flatMap(idsOf));
  }

  #scoped(options: BroadcastOptions): BroadcastOptions {
    return this.#services.broadcaster.isIsolated ? { ...options, flags: { ...options.flags, local: true } } : options;
  }

  /** With connection state recovery, every `socket.emit` arrives as a broadcast, also one that is not recoverable. */
  #write(packet: SocketPacket, options: BroadcastOptions): void {
    for (const id of options.rooms) {
      const socket = this.nsp.sockets.get(id);
      if (!socket) continue;
      notifyOutgoing(socket, packet);
      writePacket(socket, packet, options.flags);
    }
  }

  #notifyOutgoing(packet: SocketPacket, options: BroadcastOptions): void {
    if (!hasOutgoingListeners(this.nsp) && !Connection.awaitsOutput) return;
    for (const socket of this.select(options)) {
      connectionOf(socket).noteOutput();
      notifyOutgoing(socket, packet);
    }
  }

  /** The node ignores the announcement for a room that the socket is in already. */
  #announceJoins(id: string, rooms: Set<Room>): void {
    const connection = admittedConnection(this.nsp.sockets.get(id));
    if (!connection) return;
    for (const room of namesOf(rooms))
      if (room !== id && this.#services.broadcaster.rules.replays(room)) announceJoin(connection, this.nsp.name, room);
  }

  #sendChange(id: string, change: "join" | "leave", rooms: Iterable<Room>): void {
    const [socket, { sessions }] = [this.nsp.sockets.get(id), this.#services];
    if (!socket) return;
    const connection = admittedConnection(socket);
    if (connection && !sessions.mayEndAnyTime(socket)) {
      // Another instance's node must apply a leave after the bulk joins that this process knows of.
      if (change === "leave" && !connection.link.isToOwnNode) this.#services.cluster.stamp();
      connection.link.sendChange(frames[change](connection.conn, this.nsp.name, namesFor(socket, rooms)));
      this.#share(connection.link, socket, change, [...rooms]);
      sessions.held.countChange(socket);
      sessions.saver.saveAfterHandlers(socket);
    } else if (sessions.held.claimOf(socket) !== undefined && !connectionOf(socket).released) {
      // Unlike JOIN and LEAVE, these change the rooms of the session if its node no longer has the socket.
      const bulk = change === "join" ? frames.bulkJoin : frames.bulkLeave;
      this.#sendBulk(bulk(targetOf(this.nsp.name, { rooms: [id] }, [...rooms]), 0, namesOf(rooms)));
    }
  }

  /**
   * Keeps the later operations of other workers and emitters from overtaking a socket's join or leave. Call it before
   * updating the adapter's room tables.
   */
  #share(link: Link, socket: Socket, change: "join" | "leave", rooms: Room[]): void {
    const has = (room: Room): boolean => unwatched(() => this.sids.get(socket.id)?.has(room) ?? false);
    // Decide whether later operations must be made to wait for this change. For a join, that is needed only if the
    // socket is on another instance's node: this process's own node detects a delayed join itself. On another
    // instance's node even a leave that changes nothing here needs it, because that node may have applied a join that
    // the adapter's tables still lack.
    const isNeeded =
      change === "join"
        ? !link.isToOwnNode && !rooms.every(has)
        : !link.isToOwnNode || rooms.some((room) => keysToLeave(socket, room).some(has));
    if (isNeeded) link.shareRemoval?.(this.nsp.name, socket.id);
  }

  /** Resolves when the socket's node has applied its joins and leaves, is silent or is gone. It never rejects. */
  #applied(id: string): Promise<void> | undefined {
    const connection = admittedConnection(this.nsp.sockets.get(id));
    if (!connection) return undefined;
    const { link, conn } = connection;
    const synced = link.syncIfContinued(conn);
    link.writeEarly();
    return synced ?? new LazyPromise(() => link.syncConnection(conn));
  }

  async #request(call: string, query: Query, timeout?: number): Promise<unknown[]> {
    this.#services.migration.noteRequest(call);
    const [ms, isExplicit] = [timeout ?? this.requestsTimeout, timeout !== undefined];
    const { results, error } = await this.#services.peers.request("fetchSockets", query, ms, isExplicit);
    if (error) throw error;
    return results;
  }

  #sendBulk(frame: Buffer): void {
    this.#services.broadcaster.checkLinked();
    this.#services.cluster.sendNumbered(frame);
    for (const link of this.#services.cluster.links) link.noteChange();
    this.#services.peers.requireBarrier();
  }
}

/**
 * The entries of the adapter's tables that a socket leaves when it leaves `room`. Usually that is only `room`. If the
 * socket's node does not know whether it joined the number 7 or the string "7", it leaves both.
 */
function keysToLeave(socket: Socket | undefined, room: Room): Room[] {
  return (socket ? isTyped(socket, room) : typeOf(room)) ? [room] : [...spellingsOf([room])];
}

function eventOf(packet: SocketPacket): unknown {
  return (packet.data as unknown[] | undefined)?.[0];
}

export function adapterOf(namespace: Namespace): StarlingAdapter {
  return adapters.get(namespace)!;
}

export function findAdapter(namespace: Namespace): StarlingAdapter | undefined {
  return adapters.get(namespace);
}

/** Responds to other workers, also for namespaces that this worker never created. */
export function servePeers(peers: Peers, namespaces: Map<string, Namespace>): void {
  peers.on<Query>("fetchSockets", (target, respond) => {
    const namespace = namespaces.get(target.namespace);
    if (!namespace) return respond?.([]);
    const adapter = adapterOf(namespace);
    if (target.roomsOnly) return respond?.([{ rooms: unwatched(() => [...adapter.rooms.keys()]) }]);
    const { rooms, except } = target.typed ?? target;
    respond?.(adapter.select({ rooms: roomsMeantBy(rooms), except: roomsMeantBy(except) }).map(detailsOf));
  });
  peers.on<{ namespace: string; args: unknown[] }>("serverSideEmit", ({ namespace: name, args }, respond) => {
    const namespace = namespaces.get(name);
    if (!namespace) return respond?.([]);
    adapterOf(namespace).emitFromPeer(respond ? [...args, (result: unknown) => respond([result])] : args);
  });
}

/** As the Redis adapter does, omits the store of express-session, whose database client refers to itself. */
function detailsOf({ id, handshake, rooms, data }: Socket): object {
  return { id, handshake: { ...handshake, sessionStore: undefined }, rooms: [...rooms], data: data as unknown };
}
