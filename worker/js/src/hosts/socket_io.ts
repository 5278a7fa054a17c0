// Every member of socket.io, Engine.IO and the adapters that this package uses although it is not public.
//
// Invariants: no other file names such a member, which ESLint enforces; the compiler requires a check for each member
// of the interfaces below; this file loads no package, because every process with the preload loads it.

import type { EventEmitter } from "node:events";
import type { IncomingMessage, ServerResponse } from "node:http";
import type { Duplex } from "node:stream";
import type { Namespace, Server, ServerOptions, Socket } from "socket.io";
import type { Adapter } from "socket.io-adapter";
import type { Decoder, Encoder } from "socket.io-parser";
import { missingIn } from "./members.js";

type Auth = Record<string, unknown>;
type Done = (error?: Error) => void;
type Query = Record<string, string>;

/** The main file of socket.io. Its folder is `lib` before version 3. */
export const ENTRY_POINT = /[\\/]socket\.io[\\/](dist|lib)[\\/]index\.js$/;

// Server

interface Parser {
  Encoder: new () => Pick<Encoder, "encode">;
  Decoder: new () => Decoder;
}

interface ServerInternals {
  _nsps: Map<string, Namespace>;
  parentNsps: Map<unknown, Namespace>;
  /** Absent in 4.6.0. Without it, each parent namespace counts as having a function. */
  parentNamespacesFromRegExp?: Map<RegExp, Namespace>;
  opts: Partial<ServerOptions>;
  _parser: Parser;
  encoder: Pick<Encoder, "encode">;
  onconnection(connection: object): void;
}

/** The prototype of socket.io's `Server`, from version 3 on, if `value` is an instance. A bundler renames the class. */
export function serverPrototypeOf(value: object): object | undefined {
  if (!("_checkNamespace" in value)) return undefined;
  return prototypesOf(value).find((it) => ["_checkNamespace", "attach", "of"].every((name) => Object.hasOwn(it, name)));
}

const ofServer = (io: Server) => io as unknown as ServerInternals;

export const optionsOf = (io: Server) => ofServer(io).opts;
export const namespacesOf = (io: Server) => ofServer(io)._nsps;
export const parentNamespacesOf = (io: Server) => ofServer(io).parentNsps.values();
export const parserOf = (io: Server) => ofServer(io)._parser;
export const encoderOf = (io: Server) => ofServer(io).encoder;
/** Passes a connection to socket.io, but not to the engine's other listeners. */
export const addConnection = (io: Server, connection: object) => ofServer(io).onconnection(connection);

/** These two call the class's methods, because an application may keep a value of its own under the same name. */
export const configuredPathOf = (io: Server) => callMethod(io, "path") as string;
export const servesClient = (io: Server) => Boolean(callMethod(io, "serveClient"));

function callMethod(io: Server, name: "path" | "serveClient"): unknown {
  return Reflect.apply((Object.getPrototypeOf(io) as Server)[name], io, []);
}

export function setOptions(io: Server, options: Partial<ServerOptions>): void {
  ofServer(io).opts = options;
}

export function setParser(io: Server, parser: Parser): void {
  ofServer(io)._parser = parser;
  ofServer(io).encoder = new parser.Encoder();
}

/** Whether the application has called `io.of` with a function. */
export function hasNamespaceMatcher(io: Server): boolean {
  const { parentNsps, parentNamespacesFromRegExp } = ofServer(io);
  return parentNsps.size > (parentNamespacesFromRegExp?.size ?? 0);
}

// Namespace

/** The steps in which a namespace admits a client. `add` runs the others. */
export interface Admission {
  add(client: Socket["client"], auth: Auth, added: unknown): Promise<void>;
  createSocket(client: Socket["client"], auth: Auth): Promise<Socket>;
  runMiddleware(socket: Socket, done: Done): void;
  /** Emits `connect`, `connection` and also `new_namespace`. */
  announce(event: string, socket: Socket): boolean;
}

interface NamespaceInternals {
  _fns: unknown[];
  _add: Admission["add"];
  _createSocket: Admission["createSocket"];
  run: Admission["runMiddleware"];
  emitReserved: Admission["announce"];
  _remove(socket: Pick<Socket, "id">): void;
  _onServerSideEmit(args: unknown[]): void;
}

const ofNamespace = (namespace: Namespace) => namespace as unknown as NamespaceInternals;

export const hasMiddleware = (namespace: Namespace) => ofNamespace(namespace)._fns.length > 0;
export const runMiddleware = (socket: Socket, done: Done) => ofNamespace(socket.nsp).run(socket, done);
export const removeSocket = (namespace: Namespace, id: string) => ofNamespace(namespace)._remove({ id });
/** The function that runs the namespace's handlers for the `serverSideEmit` of another server. */
export const peerReceiverOf = (namespace: Namespace) => ofNamespace(namespace)._onServerSideEmit.bind(namespace);

/** Calls `observer` when an adapter passes on the `serverSideEmit` of another server. */
export function observePeerEvents(namespace: Namespace, observer: () => void): void {
  const receive = peerReceiverOf(namespace);
  ofNamespace(namespace)._onServerSideEmit = (args) => {
    observer();
    receive(args);
  };
}

export function overrideAdmission(namespace: Namespace, override: (stock: Admission) => Admission): void {
  const internals = ofNamespace(namespace);
  const steps = override({
    add: internals._add.bind(namespace),
    createSocket: internals._createSocket.bind(namespace),
    runMiddleware: internals.run.bind(namespace),
    announce: internals.emitReserved.bind(namespace),
  });
  internals._add = steps.add;
  internals._createSocket = steps.createSocket;
  internals.run = steps.runMiddleware;
  internals.emitReserved = steps.announce;
}

// Broadcast operators

interface OperatorInternals {
  adapter: Adapter;
  /**
   * A private field of socket.io: the broadcast's flags, in which this package records the id of the emitting socket.
   * If a release removes the field, broadcasts that exclude a socket are no longer stored for replay.
   */
  flags?: object;
}

const OPERATOR_CALLS = ["emit", "allSockets", "fetchSockets", "socketsJoin", "socketsLeave", "disconnectSockets"];
const intercepted = new WeakSet<object>();

/**
 * Makes the operations of this copy of socket.io use the result of `standInFor`, if any, in the place of their adapter.
 * Unlike a wrapper on an adapter, that also covers later namespaces and adapters. Only the first call has an effect.
 */
export function interceptOperations(main: Namespace, standInFor: (adapter: Adapter) => object | undefined): void {
  const intercept = (instance: object, names: string[]) => {
    const prototype = Object.getPrototypeOf(instance) as Record<string, (...args: unknown[]) => unknown>;
    if (intercepted.has(prototype)) return;
    intercepted.add(prototype);
    for (const name of names.filter((name) => name in prototype)) {
      const original = prototype[name]!;
      prototype[name] = function (this: OperatorInternals, ...args) {
        const value = this.adapter && standInFor(this.adapter);
        return original.apply(value ? Object.create(this, { adapter: { value } }) : this, args);
      };
    }
  };
  intercept(main.local, OPERATOR_CALLS);
  intercept(main, ["serverSideEmit"]);
}

// Socket

/** The steps in which a socket handles its client's events, and ends. */
export interface SocketSteps {
  /** Calls the listeners of `onAny`, and then socket.io's `dispatch`, which decides when the next two steps run. */
  receive(packet: object): void;
  createAck(id: number): (...args: unknown[]) => void;
  /** Runs the middleware of `socket.use`. */
  runMiddleware(event: unknown[], done: Done): void;
  /** Calls the handlers of a client's event. */
  deliver(event: string, args: unknown[]): void;
  /** Emits `disconnecting`, `disconnect` and `error`. */
  announce(event: string, ...args: unknown[]): boolean;
  close(reason: string, description?: unknown): void;
}

interface SocketInternals {
  id: string;
  /** Present with `connectionStateRecovery`. */
  pid?: string | undefined;
  recovered: boolean;
  adapter: Adapter;
  acks: Map<number, unknown>;
  fns: unknown[];
  _anyListeners: unknown[] | undefined;
  onevent: SocketSteps["receive"];
  ack: SocketSteps["createAck"];
  emitUntyped(event: string, ...args: unknown[]): boolean;
  emitReserved: SocketSteps["announce"];
  _onclose: SocketSteps["close"];
  run: SocketSteps["runMiddleware"];
  _cleanup(): void;
  newBroadcastOperator(): OperatorInternals;
  notifyOutgoingListeners(packet: object): void;
  packet(packet: object, flags?: object): void;
}

const ofSocket = (socket: Socket) => socket as unknown as SocketInternals;

/** The properties that socket.io adds to a socket on first use. */
export const LATE_PROPERTIES = ["pid", "_anyListeners", "_anyOutgoingListeners"];

export const privateIdOf = (socket: Socket) => ofSocket(socket).pid;
export const setPrivateId = (socket: Socket, pid: string | undefined) => void (ofSocket(socket).pid = pid);
export const setId = (socket: Socket, id: string) => void (ofSocket(socket).id = id);
export const setRecovered = (socket: Socket, isSo: boolean) => void (ofSocket(socket).recovered = isSo);
export const setAdapter = (socket: Socket, adapter: Adapter) => void (ofSocket(socket).adapter = adapter);
export const hasOwnAdapter = (socket: Socket) => ofSocket(socket).adapter !== socket.nsp.adapter;
export const awaitsClientAcks = (socket: Socket) => ofSocket(socket).acks.size > 0;
export const hasAnyListeners = (socket: Socket) => Boolean(ofSocket(socket)._anyListeners?.length);
export const hasEventMiddleware = (socket: Socket) => ofSocket(socket).fns.length > 0;
export const emitEnd = (socket: Socket, event: string, reason: string) => ofSocket(socket).emitReserved(event, reason);
export const notifyOutgoing = (socket: Socket, packet: object) => ofSocket(socket).notifyOutgoingListeners(packet);
export const writePacket = (socket: Socket, packet: object, flags?: object) => ofSocket(socket).packet(packet, flags);
/** Runs the `disconnect` handlers, and sends nothing to the client. */
export const closeSocket = (socket: Socket, reason: string) => ofSocket(socket)._onclose(reason);
/** Removes a socket from its rooms and its namespace, and runs no handler. */
export const discardSocket = (socket: Socket) => ofSocket(socket)._cleanup();

/** The steps of a socket's prototype. They are looked up at each use, because the application may patch them later. */
export class StockSteps {
  readonly #base: SocketInternals;

  constructor(prototype: Socket) {
    this.#base = ofSocket(prototype);
  }

  get receive(): SocketSteps["receive"] {
    return this.#base.onevent;
  }

  get createAck(): SocketSteps["createAck"] {
    return this.#base.ack;
  }

  get runMiddleware(): SocketSteps["runMiddleware"] {
    return this.#base.run;
  }

  get announce(): SocketSteps["announce"] {
    return this.#base.emitReserved;
  }

  get close(): SocketSteps["close"] {
    return this.#base._onclose;
  }
}

/** Makes these steps the methods of a socket's prototype. No wrapper comes between, because they run for each event. */
export function overrideSteps(prototype: Socket, steps: Partial<SocketSteps> & ThisType<Socket>): void {
  const internals = ofSocket(prototype);
  if (steps.receive) internals.onevent = steps.receive;
  if (steps.createAck) internals.ack = steps.createAck;
  if (steps.runMiddleware) internals.run = steps.runMiddleware;
  if (steps.deliver) overrideDelivery(prototype, steps.deliver);
  if (steps.announce) internals.emitReserved = steps.announce;
  if (steps.close) internals._onclose = steps.close;
}

const DELIVER = Symbol("deliver");
type Emitter = Pick<SocketInternals, "emitUntyped"> & { [DELIVER]?: SocketSteps["deliver"] };

/** `dispatch` calls `super.emitUntyped`, so only the base class, which stock sockets share, can redirect that call. */
function overrideDelivery(prototype: Socket, deliver: SocketSteps["deliver"]): void {
  Reflect.set(prototype, DELIVER, deliver);
  const base = prototypesOf(prototype).find((it) => Object.hasOwn(it, "emitUntyped")) as Emitter;
  if (intercepted.has(base)) return;
  intercepted.add(base);
  const original = base.emitUntyped;
  base.emitUntyped = function (this: Emitter, event, ...args) {
    if (!this[DELIVER]) return original.call(this, event, ...args);
    this[DELIVER](event, args);
    return true;
  };
}

const SENDER = Symbol("sender");

/** The id of the socket whose `to`, `except` or `broadcast` has created these flags. */
export const senderOf = (flags: object | undefined) => (flags as { [SENDER]?: string } | undefined)?.[SENDER];

/** Makes each socket record its id in the flags of its broadcasts, from where chained operators copy it. */
export function markSenders(prototype: Socket, base: Socket): void {
  ofSocket(prototype).newBroadcastOperator = function (this: SocketInternals) {
    const operator = ofSocket(base).newBroadcastOperator.call(this);
    if (operator.flags) Reflect.set(operator.flags, SENDER, this.id);
    return operator;
  };
}

// Engine.IO

export type Middleware = (
  request: IncomingMessage,
  response: ServerResponse,
  next: (error?: unknown) => void,
) => unknown;

/** The public members of an Engine.IO server. */
export interface StockEngine extends EventEmitter {
  opts: Partial<ServerOptions>;
  generateId(request: IncomingMessage): string | Promise<string>;
  handleRequest(request: IncomingMessage, response: ServerResponse): void;
  handleUpgrade(request: IncomingMessage, socket: Duplex, head?: Buffer): void;
  attach(server: EventEmitter, options?: object): void;
}

interface EngineClient {
  /** Unlike `close`, this does not wait for the client. */
  onClose?(reason: string): void;
  close(discards: boolean): void;
}

interface EngineInternals {
  middlewares: Middleware[];
  clients: Record<string, EngineClient>;
  _applyMiddlewares(request: IncomingMessage, response: ServerResponse | { socket: Duplex }): void;
}

const ofEngine = (engine: object) => engine as EngineInternals;

/** The property of a request in which Engine.IO leaves its parsed query for socket.io. */
export const QUERY = "_query";
export type WithQuery = { [QUERY]: Query };

/** Parts of the source of Socket.IO's HTTP listeners, which pass their own path to the engine and to nothing else. */
export const LISTENER_SOURCE =
  /this\.clientPathRegex\.test\(req\.url\)|CLIENT_FILES\.has\(filename\)|intercepting request for path|options\.destroyUpgrade/;

/** Whether this is the middleware that Engine.IO puts first for its option `cors`. */
export const isCors = (middleware: Middleware) => middleware.name === "corsMiddleware";

/** Whether Engine.IO is attached to an HTTP server. A minifier keeps the name of this option. */
export function hasEngineListener(server: EventEmitter): boolean {
  return server.listeners("upgrade").some((listener) => String(listener).includes(".destroyUpgrade"));
}

export const isEngineIo = (engine: object) => Array.isArray(ofEngine(engine).middlewares);
export const middlewaresOf = (engine: StockEngine) => ofEngine(engine).middlewares;
export const clientTableOf = (engine: StockEngine): object => ofEngine(engine).clients;
export const detachClientTable = (engine: StockEngine) => Object.defineProperty(engine, "clients", { value: {} });

/** Closes the engine's clients, and later those whose handshakes are still in its middleware. */
export function dropClients(engine: StockEngine): void {
  const drop = (client: EngineClient) => (client.onClose ? client.onClose("forced close") : client.close(true));
  engine.on("connection", drop);
  Object.values(ofEngine(engine).clients).forEach(drop);
}

/** Makes a `handleRequest` or `handleUpgrade` that was bound earlier call the present one. Both begin with this step. */
export function redirectBoundHandlers(engine: StockEngine): void {
  ofEngine(engine)._applyMiddlewares = (request, response) => {
    if ("statusCode" in response) engine.handleRequest(request, response);
    else engine.handleUpgrade(request, response.socket);
  };
}

// Adapters

interface AdapterInternals {
  encoder: ServerInternals["encoder"];
  apply(): void;
  computeExceptSids(): unknown;
}

const ofAdapter = (adapter: Adapter) => adapter as unknown as AdapterInternals;

/** The private methods with which the base class chooses the recipients and the bytes of a broadcast. */
export const FAN_OUT_STEPS = ["_del", "apply", "computeExceptSids", "_encode"];
/** The method with which the Redis adapter skips the broadcasts for a room without members in its process. */
export const ROOM_FILTER = "hasRoom";

export const useEncoderOf = (io: Server, adapter: Adapter) => void (ofAdapter(adapter).encoder = encoderOf(io));
export const stopDelivery = (adapter: Adapter) => void (ofAdapter(adapter).apply = () => {});
export const isStreamsAdapter = (adapter: Adapter) => "nextOffset" in adapter.constructor;

/** The prototype of the base class `Adapter`, unless the adapter does not extend it. */
export function baseOf(adapter: object): object | undefined {
  return prototypesOf(adapter).find((prototype) => Object.hasOwn(prototype, "computeExceptSids"));
}

/**
 * Whether this is socket.io's `Adapter` or `SessionAwareAdapter`. A bundler renames classes, and the application may
 * have another copy of them, so their members decide.
 */
export function isBuiltIn(adapter: object): boolean {
  const defines = (method: string) => Object.hasOwn(Object.getPrototypeOf(adapter) as object, method);
  return defines("computeExceptSids") || (defines("restoreSession") && "sessions" in adapter && "packets" in adapter);
}

/** The most basic one comes first. */
export function prototypesOf(value: object): object[] {
  const parent = Object.getPrototypeOf(value) as object | null;
  return parent ? [...prototypesOf(parent), parent] : [];
}

// The checks. Each returns the names of the members that are missing.

export function missingInServer(io: Server | undefined): string[] {
  return [
    ...missingIn<ServerInternals>("Server", io, {
      _nsps: "Map",
      parentNsps: "Map",
      opts: "object",
      _parser: "object",
      encoder: "object",
      onconnection: "function",
    }),
    ...missingIn<NamespaceInternals>("Namespace", io?.sockets, {
      _fns: "Array",
      _add: "function",
      _createSocket: "function",
      run: "function",
      emitReserved: "function",
      _remove: "function",
      _onServerSideEmit: "function",
    }),
    ...missingIn<OperatorInternals>("BroadcastOperator", io?.sockets?.local, { adapter: "object" }),
    ...missingInAdapter(io?.sockets?.adapter ?? {}),
  ];
}

/** The worker uses no private member of an adapter that does not extend the base class. */
function missingInAdapter(adapter: object): string[] {
  const isNamedBase = (it: object) => it.constructor.name === "Adapter" && Object.hasOwn(it, "persistSession");
  if (!baseOf(adapter) && !prototypesOf(adapter).some(isNamedBase)) return [];
  return missingIn<AdapterInternals>("Adapter", adapter, {
    encoder: "object",
    apply: "function",
    computeExceptSids: "function",
  });
}

export function missingInEngine(engine: object): string[] {
  return missingIn<EngineInternals>("Engine", engine, {
    middlewares: "Array",
    clients: "object",
    _applyMiddlewares: "function",
  });
}

/** Examines a socket that joins no table and passes no middleware, because a server does not refer to that class. */
export async function missingInSocket(io: Server): Promise<string[]> {
  const request = { url: "/", headers: {}, connection: {}, socket: {}, [QUERY]: { probe: "1" } };
  const client = { request, conn: { protocol: 4, remoteAddress: "", request } } as unknown as Socket["client"];
  let socket: Socket;
  try {
    socket = (await ofNamespace(io.sockets)._createSocket(client, {})).onAny(() => {});
  } catch (error) {
    return [`a Namespace._createSocket that accepts the worker's clients (${String(error)})`];
  }
  const missing = missingIn<SocketInternals>("Socket", socket, {
    id: "string",
    recovered: "boolean",
    adapter: "object",
    acks: "Map",
    fns: "Array",
    _anyListeners: "Array",
    onevent: "function",
    ack: "function",
    emitUntyped: "function",
    emitReserved: "function",
    _onclose: "function",
    run: "function",
    _cleanup: "function",
    newBroadcastOperator: "function",
    notifyOutgoingListeners: "function",
    packet: "function",
  });
  if (optionsOf(io).connectionStateRecovery && !privateIdOf(socket)) missing.push("Socket.pid");
  if (!socket.handshake.query?.probe) missing.push(`request.${QUERY}`);
  return missing;
}
