// A client connection that a node holds, with the interface that socket.io expects of an Engine.IO socket.

import type { AsyncResource } from "node:async_hooks";
import type { EventEmitter } from "node:events";
import type { IncomingMessage } from "node:http";
import type { Socket } from "socket.io";
import { PacketType } from "socket.io-parser";
import { StarlingError } from "../errors.js";
import { CompactEmitter } from "../hosts/node.js";
import type { Link } from "../link/link.js";
import { soon } from "../timers.js";
import type { Handshake, Restoration } from "../wire/inbound.js";
import { frames, VOLATILE } from "../wire/outbound.js";
import * as packets from "../wire/packet.js";
import { type EngineRequest, RequestHead, withQuery } from "./request.js";
import { namesFor } from "./untyped_rooms.js";
import { Work } from "./work.js";

/** The connection's membership of one namespace. */
export interface Entry {
  readonly namespace: string;
  /** The socket id that the node reserved. */
  readonly id: string;
  socket: Socket | undefined;
  /** Whether the node has the socket. Until then its rooms are only in the worker's tables. */
  admitted: boolean;
  /** The flags for ADMIT. */
  flags: number;
  /** Present until the socket is created, if it is resumed or recovered. */
  from: Restoration | undefined;
  /** Whether the node only requests the user that the middleware finds. The entry then never has a socket. */
  readonly isVerification: boolean;
  /** Runs before the ADMIT of a new socket, with the rooms that its middleware has joined. */
  beforeAdmit?: (socket: Socket, rooms: string[]) => void;
}

/** The node decides whether a volatile event can be written, so a transport is always writable here. */
const POLLING = Object.freeze({ name: "polling", writable: true });
const WEBSOCKET = Object.freeze({ name: "websocket", writable: true });

const NOT_A_PACKET = "a node carries only Socket.IO packets: use socket.emit instead of socket.conn.send or write";

export class Connection extends CompactEmitter {
  /** The connections whose `drain` listener waits for their next output. */
  static readonly #idleListeners = new Set<Connection>();

  /** Whether a broadcast must call `noteOutput` on its recipients. */
  static get awaitsOutput(): boolean {
    return Connection.#idleListeners.size > 0;
  }

  id = "";
  readyState: "opening" | "open" | "closing" | "closed" = "opening";
  transport: typeof POLLING | typeof WEBSOCKET;
  upgraded = false;
  /** Why the worker has given the connection up, if it has. Its client is still connected. */
  released: "resume" | "key" | undefined;
  /** Whether another worker has the client, and only this one's middleware is tried. */
  readonly isTrial: boolean;
  /**
   * Whether the client is already connected to another node, and its handshake is only repeated here to find out
   * whether its session can move to this link's node.
   */
  readonly isRepeated: boolean;
  readonly work: Work;
  readonly #scope: AsyncResource;
  readonly #head: RequestHead;
  /** Whether to close the transport in place of a DISCONNECT packet, after which the client would not reconnect. */
  readonly #replacesDisconnect: () => boolean;
  #request: EngineRequest | undefined;
  #entries: readonly Entry[] = [];
  /** A binary packet whose attachments socket.io is still writing. */
  #partial: { text: string; attachments: Buffer[]; count: number } | undefined;
  /** Whether there is output that no DRAIN has followed, and whether a DRAIN awaits its reply. */
  #written = false;
  #draining = false;
  #cause: Error | undefined;
  #lastTurn = -1;
  #lastType: PacketType | undefined;

  constructor(
    readonly link: Link,
    readonly conn: number,
    handshake: Handshake,
    scope: AsyncResource,
    replacesDisconnect: () => boolean,
  ) {
    super();
    this.#replacesDisconnect = replacesDisconnect;
    this.work = new Work(link.timings);
    this.#head = new RequestHead(handshake);
    this.#scope = scope;
    this.isTrial = Boolean(handshake.trial);
    this.isRepeated = Boolean(handshake.repeated && !handshake.resumed);
    this.transport = handshake.transport === "websocket" ? WEBSOCKET : POLLING;
  }

  /** The node converts the packets of older clients, so socket.io must treat every client as a current one. */
  get protocol(): number {
    return 4;
  }

  get remoteAddress(): string {
    return this.#head.remoteAddress;
  }

  /** Created on first use, because most applications never read it. */
  get request(): EngineRequest {
    return (this.#request ??= this.#head.toRequest());
  }

  /** Makes this the request that has passed through the application's HTTP server, with all that was added to it. */
  adoptRequest(request: IncomingMessage): EngineRequest {
    return (this.#request = withQuery(request));
  }

  /** Runs code of the application in this connection's asynchronous context. */
  inScope(work: () => void): void {
    this.#scope.runInAsyncScope(work);
  }

  /** Runs code that reads only the request's head, without creating the request. */
  withHeadOnly<T>(work: () => T): T {
    if (this.#request) return work();
    this.#request = this.#head as unknown as EngineRequest;
    try {
      return work();
    } finally {
      this.#request = undefined;
    }
  }

  get sockets(): Socket[] {
    return this.#entries.flatMap((entry) => entry.socket ?? []);
  }

  entry(namespace: string): Entry | undefined {
    return this.#entries.find((entry) => entry.namespace === namespace);
  }

  /** Called by socket.io with a packet's text, and then with each of its attachments. */
  write(data: string | packets.Binary, options?: { volatile?: boolean }, sent?: () => void): this {
    if (this.readyState !== "open") return this;
    // A node would end the link, with all its clients.
    if (typeof data === "string" ? !packets.hasHeader(data) : !this.#partial) {
      throw new StarlingError("unsupported", NOT_A_PACKET);
    }
    if (sent) this.once("drain", sent);
    this.noteOutput();
    const flags = options?.volatile ? VOLATILE : 0;
    if (typeof data !== "string") {
      const partial = this.#partial!;
      if (partial.attachments.push(packets.toBuffer(data)) === partial.count) {
        this.#partial = undefined;
        this.#send(partial, flags);
      }
    } else if (packets.typeOf(data) >= PacketType.BINARY_EVENT) {
      this.#partial = { text: data, attachments: [], count: packets.attachmentCount(data) };
    } else {
      this.#send({ text: data, attachments: packets.NO_ATTACHMENTS }, flags);
    }
    return this;
  }

  send(...args: Parameters<Connection["write"]>): this {
    return this.write(...args);
  }

  /** Not empty until the node has confirmed that the client keeps up. The packets themselves are at the node. */
  get writeBuffer(): object[] {
    if (this.#written) this.#requestDrain();
    return this.#draining ? [{ type: "message" }] : [];
  }

  override on(event: string | symbol, listener: Parameters<EventEmitter["on"]>[1]): this {
    // The output may have been a broadcast, which this connection does not see.
    if (event === "drain") this.#requestDrain();
    return super.on(event, listener);
  }

  noteOutput(): void {
    this.#written = true;
    if (this.listenerCount("drain") > 0) this.#requestDrain();
  }

  drained(): void {
    this.#draining = false;
    if (this.#written && this.listenerCount("drain") > 0) this.#requestDrain();
    // A listener may broadcast.
    if (!this.#draining) Connection.#idleListeners.add(this);
    try {
      this.emit("drain");
    } finally {
      if (this.listenerCount("drain") === 0 || this.readyState === "closed") Connection.#idleListeners.delete(this);
    }
  }

  /** Records why the node closes the connection. `disconnect` handlers get that as their second argument. */
  explain(cause: string): void {
    this.#cause ??= new Error(cause);
  }

  close(): void {
    if (this.readyState !== "open") return;
    if (this.isTrial) {
      for (const { namespace } of this.#entries) this.concludeTrial(namespace, false);
      return;
    }
    this.readyState = "closing";
    this.link.sendChange(frames.close(this.conn));
  }

  /** The first verdict for a namespace counts. */
  concludeTrial(namespace: string, accepted: boolean): void {
    if (this.readyState !== "open" || !this.entry(namespace)) return;
    this.exit(namespace);
    this.link.send(frames.tried(this.conn, namespace, accepted));
  }

  /** Replies to VERIFY. `user` is empty if the middleware has refused the client, or named no user. */
  concludeVerification(entry: Entry, user: string): void {
    if (this.readyState !== "open" || this.entry(entry.namespace) !== entry) return;
    this.exit(entry.namespace);
    this.link.send(frames.verified(this.conn, entry.namespace, entry.id, user));
  }

  /**
   * Whether a client's packet must wait for a later event-loop callback (a "turn"), so that it stays in order with the
   * client's previous packet.
   *
   * socket.io handles events, acks and disconnects after different numbers of ticks, so within one callback a
   * disconnect would overtake the client's last event. Packets of one type keep their order, and wait only where
   * socket.io would close the connection at once: for a second CONNECT to a namespace, and for any other packet before
   * the socket is connected.
   */
  mustWait(packet: packets.Packet | undefined): boolean {
    if (this.#lastTurn !== this.link.turn) return false;
    if (!packet || packets.typeOf(packet.text) !== this.#lastType) return true;
    const isMember = this.entry(packets.namespaceOf(packet.text))?.admitted ?? false;
    return this.#lastType === PacketType.CONNECT ? isMember : !isMember;
  }

  enter(namespace: string, id: string, packet: packets.Packet, from?: Restoration): void {
    this.#enter({ namespace, id, socket: undefined, admitted: false, flags: 0, from, isVerification: false }, packet);
  }

  verify(namespace: string, id: string, packet: packets.Packet): void {
    const entry = { namespace, id, socket: undefined, admitted: false, flags: 0, from: undefined };
    this.#enter({ ...entry, isVerification: true }, packet);
  }

  exit(namespace: string): void {
    this.#entries = this.#entries.filter((entry) => entry.namespace !== namespace);
  }

  receive({ text, attachments }: packets.Packet): void {
    this.#lastTurn = this.link.turn;
    this.#lastType = packets.typeOf(text);
    if (this.#lastType === PacketType.DISCONNECT) this.exit(packets.namespaceOf(text));
    this.#deliver(text);
    for (const attachment of attachments) this.#deliver(attachment);
  }

  pong(): void {
    this.emit("packet", { type: "pong" });
    this.emit("heartbeat");
  }

  upgrade(): void {
    this.transport = WEBSOCKET;
    this.upgraded = true;
    this.emit("upgrade", this.transport);
  }

  closed(reason: string): void {
    if (this.readyState === "closed") return;
    this.readyState = "closed";
    Connection.#idleListeners.delete(this);
    this.inScope(() => this.emit("close", reason, this.#cause));
  }

  #enter(entry: Entry, packet: packets.Packet): void {
    this.exit(entry.namespace);
    this.#entries = this.#entries.concat(entry);
    this.receive(packet);
  }

  #requestDrain(): void {
    if (this.#draining || this.readyState !== "open" || this.isTrial) return;
    this.#draining = true;
    Connection.#idleListeners.delete(this);
    process.nextTick(() => {
      this.#written = false;
      this.link.send(frames.drain(this.conn));
    });
  }

  #deliver(data: string | Buffer): void {
    if (this.readyState !== "open") return;
    if (this.listenerCount("packet") > 0) this.emit("packet", { type: "message", data });
    this.emit("data", data);
  }

  #send(packet: packets.Packet, flags: number): void {
    const type = packets.typeOf(packet.text);
    if (this.isTrial) {
      if (type === PacketType.CONNECT_ERROR) this.concludeTrial(packets.namespaceOf(packet.text), false);
      return;
    }
    if (type === PacketType.CONNECT) return this.#admit(packet);
    if (type === PacketType.DISCONNECT || type === PacketType.CONNECT_ERROR) {
      const entry = this.entry(packets.namespaceOf(packet.text));
      if (entry?.isVerification) return this.concludeVerification(entry, "");
      if (entry) this.exit(entry.namespace);
      // The caller may still emit in the connection's other namespaces.
      if (type === PacketType.DISCONNECT && this.#replacesDisconnect()) return soon(() => this.close());
      this.link.sendChange(frames.write(this.conn, flags, packet));
      if (entry?.admitted) this.link.shareRemoval?.(entry.namespace, entry.id);
      return;
    }
    if (this.link.sendEmit && flags === 0 && (type === PacketType.EVENT || type === PacketType.BINARY_EVENT)) {
      const entry = this.entry(packets.namespaceOf(packet.text));
      if (entry?.admitted && packets.idOf(packet.text) === undefined)
        return this.link.sendEmit(frames.emit(this.conn, entry.id, 0, packet));
    }
    this.link.send(frames.write(this.conn, flags, packet), flags === VOLATILE);
  }

  #admit(packet: packets.Packet): void {
    const entry = this.entry(packets.namespaceOf(packet.text));
    // The client left or entered the namespace again while its middleware ran, which the protocol does not allow.
    if (!entry?.socket) return this.close();
    entry.admitted = true;
    const rooms = [...entry.socket.rooms].filter((room) => room !== entry.id);
    entry.beforeAdmit?.(entry.socket, rooms);
    const names = namesFor(entry.socket, rooms);
    this.link.sendChange(frames.admit(this.conn, entry.namespace, entry.flags, names, packet));
  }
}

export function connectionOf(socket: Socket): Connection {
  return socket.conn as unknown as Connection;
}

/** The socket's connection, if the node has the socket. */
export function admittedConnection(socket: Socket | undefined): Connection | undefined {
  const connection: unknown = socket?.conn;
  if (!(connection instanceof Connection) || connection.readyState !== "open") return undefined;
  const entry = connection.entry(socket!.nsp.name);
  return entry?.admitted && entry.socket === socket ? connection : undefined;
}

export function isInMiddleware(socket: Socket): boolean {
  const connection: unknown = socket.conn;
  const entry = connection instanceof Connection ? connection.entry(socket.nsp.name) : undefined;
  return entry?.socket === socket && !entry.admitted && connectionOf(socket).readyState === "open" && !socket.connected;
}
