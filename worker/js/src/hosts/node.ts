// Every member of Node.js that this package uses although it is not documented.
//
// Invariants: no other file names such a member, which ESLint enforces; the compiler requires a check for each member
// of the interfaces below, unless it is optional because the package works without it.

import { ChildProcess } from "node:child_process";
import { EventEmitter } from "node:events";
import http, { type IncomingMessage, type ServerResponse } from "node:http";
import { Module } from "node:module";
import { isIP, type Server, Socket } from "node:net";
import type { SecureContextOptions } from "node:tls";
import { inspect, type InspectOptions } from "node:util";
import { missingIn } from "./members.js";

// Servers

interface ServerInternals {
  _handle: { close(): void } | null;
  _listen2(host: string, port: number, family: number): void;
  /** Absent in early releases of version 20, in which `close` cancels no attempt to listen. */
  _listeningId?: number;
  pauseOnConnect: boolean;
  maxHeaderSize: number | undefined;
  /** Only a TLS server has it. Without it, the server counts as requesting certificates. */
  requestCert?: boolean;
  /** The certificates of `addContext`. Without it, a TLS server counts as having some. */
  _contexts?: unknown[];
  ALPNCallback?: unknown;
  /** Present from version 22, with the option of that name. */
  blockList?: { check(address: string, family: string): boolean };
}

interface HttpInternals {
  _connectionListener(this: Server, socket: Socket): void;
}

const ofServer = (server: object) => server as ServerInternals;

/** The `connection` listener with which an HTTP server reads a connection. */
export const readHttp = (http as unknown as HttpInternals)._connectionListener;
/** The holder of a server's or a socket's descriptor, if it has one. Each `listen` gets a new one. */
export const handleOf = (target: object): unknown => ofServer(target)._handle;
/** Undefined once the socket has closed. */
export const descriptorOf = (socket: Socket) => (handleOf(socket) as { fd?: number } | null)?.fd;
/** Changes with each `listen` and each `close`. */
export const attemptOf = (server: Server): unknown => ofServer(server)._listeningId;
/** Listens on any port before it returns, and does not involve the primary of a cluster. */
export const listenAtOnce = (server: Server, host: string) => ofServer(server)._listen2(host, 0, isIP(host));
/** Whether the server leaves its connections unread, which it needs to pass them to other processes. */
export const passesConnections = (server: Server) => Boolean(ofServer(server).pauseOnConnect);
export const headerLimit = (server: Server | undefined) => ofServer(server ?? {}).maxHeaderSize || http.maxHeaderSize;
export const requestsCertificates = (server: Server) => ofServer(server).requestCert !== false;

/** Unlike `close`, this emits no event, and does not wait for the server's connections. */
export function closeListener(server: Server): void {
  ofServer(server)._handle?.close();
  ofServer(server)._handle = null;
}

/**
 * Internal bindings of Node.js, for passing a listening socket to the supervisor. They are optional: without them, the
 * Starling node opens the server's port anew.
 */
interface Bindings {
  binding(name: "pipe_wrap"): { Pipe: new (type: number) => IpcPipe; constants: { IPC: number } };
  binding(name: "stream_wrap"): { WriteWrap: new () => object };
}

interface IpcPipe {
  /** Writes `text` to the pipe, and sends `handle`'s file descriptor with it. Returns 0, or an error number. */
  writeUtf8String(request: object, text: string, handle: unknown): number;
}

/**
 * Creates an unconnected Unix socket that can send a server's file descriptor; the public API of Node.js can send one
 * only to a child process. `send` returns whether it succeeded. Throws if Node.js denies access to its bindings, as
 * with `--permission`.
 */
export function descriptorChannel(): { socket: Socket; send(text: string, server: Server): boolean } {
  const [bindings, wasSilent] = [process as unknown as Bindings, process.noDeprecation];
  // Silence deprecations, because with --pending-deprecation the application would get a warning for `process.binding`.
  Reflect.set(process, "noDeprecation", true);
  try {
    const [{ Pipe, constants }, { WriteWrap }] = [bindings.binding("pipe_wrap"), bindings.binding("stream_wrap")];
    const handle = new Pipe(constants.IPC);
    const request = Object.assign(new WriteWrap(), { handle, oncomplete() {} });
    const send = (text: string, server: Server) => handle.writeUtf8String(request, text, handleOf(server)) === 0;
    return { socket: new Socket({ handle, manualStart: true } as object), send };
  } finally {
    Reflect.set(process, "noDeprecation", wasSilent);
  }
}

/** Whether the server's `blockList` refuses this address. */
export function isBlocked(server: Server, address: string): boolean {
  return ofServer(server).blockList?.check(address, address.includes(":") ? "ipv6" : "ipv4") ?? false;
}

/** Whether a TLS server still has the listener that begins each connection with a TLS handshake. */
export function readsTls(server: Server): boolean {
  return server.listeners("connection").some(isTlsReader);
}

export const isTlsReader = ({ name }: { name: string }) => name === "tlsConnectionListener";
/** A TLS server has the options of its last `setSecureContext` as properties. */
export const secureContextOf = (server: Server) => server as SecureContextOptions;

/** Names what lets a TLS server decide about each handshake. A callback that cannot be found counts as set. */
export function tlsCallbackOf(server: Server): string | undefined {
  if (ofServer(server)._contexts?.length !== 0) return "addContext";
  if (ofServer(server).ALPNCallback) return "ALPNCallback";
  return ["SNICallback", "pskCallback"].find((name) => {
    const key = Object.getOwnPropertySymbols(server).find((it) => it.description?.toLowerCase() === name.toLowerCase());
    return !key || Boolean(Reflect.get(server, key));
  });
}

/** In a child of a cluster, each attempt to listen adds a listener that notifies the primary. Leaves only the last. */
export function notifyPrimaryOnce(server: Server): void {
  const notifiers = server.listeners("listening").filter((it) => String(it).includes("message.act = 'listening'"));
  for (const notifier of notifiers.slice(0, -1)) server.off("listening", notifier as () => void);
}

// Requests and responses

interface ResponseInternals {
  _header: string | null;
  shouldKeepAlive: boolean;
}

const ofResponse = (response: ServerResponse) => response as unknown as ResponseInternals;
const emptyRequest = () => new http.IncomingMessage(undefined as never);

/** The property that has the length of `rawHeaders`. */
const HEADERS_COUNT = Object.getOwnPropertySymbols(emptyRequest()).find((it) => it.description === "kHeadersCount");

/** The head that has been sent. `getHeader` lacks the headers given to `writeHead`. */
export const sentHeadOf = (response: ServerResponse) => ofResponse(response)._header ?? "";
/** Closes the connection after this response, without a header that the application would see. */
export const endKeepAlive = (response: ServerResponse) => void (ofResponse(response).shouldKeepAlive = false);

/** Removes the header whose name is at this index of `rawHeaders`, from which Node.js builds `headersDistinct` lazily. */
export function removeRawHeader(request: IncomingMessage, index: number): void {
  if (HEADERS_COUNT) Reflect.set(request, HEADERS_COUNT, (Reflect.get(request, HEADERS_COUNT) as number) - 2);
  else delete request.headersDistinct?.[request.rawHeaders[index]!.toLowerCase()];
  request.rawHeaders.splice(index, 2);
}

// Timers

/**
 * Private fields of a timer. If Node.js removes them, the replay of a room's stored events no longer waits for the
 * timers of the handler that joined the room.
 */
interface TimerInternals {
  _destroyed?: boolean;
  _idleTimeout?: number;
}

/** The delay of a timer, or undefined once it has been cleared or has run for the last time. */
export function delayOf(timer: NodeJS.Timeout): number | undefined {
  const internals = timer as TimerInternals;
  return internals._destroyed ? undefined : internals._idleTimeout;
}

// Emitters and promises

interface EmitterInternals {
  _events?: Record<string, unknown>;
}

/** V8 stores the table of listeners that `EventEmitter` creates as a dictionary, which is three times as large. */
export class CompactEmitter extends EventEmitter {
  protected _events: unknown = Object.setPrototypeOf({}, null);
}

/** A function if the event has exactly one listener. `rawListeners` would copy it into a list. */
export const soleListenerOf = (emitter: EventEmitter, event: string) => (emitter as EmitterInternals)._events?.[event];

/** The result itself is of no interest, and may be large. */
const BRIEFLY: InspectOptions = { depth: 0, colors: false, customInspect: false, maxStringLength: 0, showProxy: true };

/** `inspect` is the only way to read a promise's state without a reaction on it. */
export function isPending(promise: Promise<unknown>): boolean {
  try {
    return /^[^{]*\{\s*<pending>/.test(inspect(promise, BRIEFLY));
  } catch {
    // Only a result's getters can throw.
    return false;
  }
}

// Modules and processes

export interface SpawnOptions {
  file: string;
  args?: string[];
  envPairs?: string[];
}

interface ModuleInternals {
  load(this: Module, filename: string): void;
}

interface ChildInternals {
  spawn(options: SpawnOptions): unknown;
}

/** Calls `observer` after each matching CommonJS module has run, also one that an ES module imports. */
export function observeModules(pattern: RegExp, observer: (filename: string, exports: unknown) => void): void {
  const prototype = Module.prototype as unknown as ModuleInternals;
  const [load, loading] = [prototype.load, new WeakSet<Module>()];
  prototype.load = function (filename) {
    if (!pattern.test(filename)) return load.call(this, filename);
    loading.add(this);
    load.call(this, filename);
    observer(filename, this.exports);
  };
  // Node.js skips `load` for a module whose source a loader supplies, so also intercept `paths`, which it always sets.
  Object.defineProperty(prototype, "paths", {
    configurable: true,
    set(this: Module, paths: unknown) {
      defineField(this, "paths", paths);
      if (!loading.has(this) && pattern.test(this.filename)) onLoaded(this, (it) => observer(this.filename, it));
    },
  });
}

interface EmitterClass {
  /** Every constructor of an `EventEmitter` calls it. Without it, a bundled socket.io is not found. */
  init?: (this: object, ...args: unknown[]) => unknown;
}

/** Calls `observer` with each new `EventEmitter`, before the constructor of its subclass runs, until it returns true. */
export function observeEmitters(observer: (emitter: object) => boolean): void {
  const owner = EventEmitter as EmitterClass;
  const original = owner.init;
  let isDone = false;
  if (!original) return;
  owner.init = function init(...args) {
    isDone ||= observer(this);
    // Another wrapper, such as that of `node:domain`, may lie above this one.
    if (isDone && owner.init === init) owner.init = original;
    return original.apply(this, args);
  };
}

/** Calls `listener` with a CommonJS module's exports when they are first read after the module has run. */
function onLoaded(module: Module, listener: (exports: unknown) => void): void {
  let exports: unknown = module.exports;
  Object.defineProperty(module, "exports", {
    set: (value: unknown) => (exports = value),
    get: () => {
      if (module.loaded) {
        defineField(module, "exports", exports);
        listener(exports);
      }
      return exports;
    },
  });
}

function defineField(owner: object, name: string, value: unknown): void {
  Object.defineProperty(owner, name, { value, writable: true, enumerable: true, configurable: true });
}

/** Passes the options of each asynchronous child process through `adjust`. */
export function adjustSpawns(adjust: (options: SpawnOptions) => SpawnOptions): void {
  const prototype = ChildProcess.prototype as unknown as ChildInternals;
  const spawn = prototype.spawn;
  prototype.spawn = function (options) {
    return spawn.call(this, adjust(options));
  };
}

/** Node.js hides a message whose `cmd` begins with NODE_ from the application's listeners. */
const HIDDEN = "NODE_STARLING";

export const hiddenMessage = (fields: object = {}) => ({ ...fields, cmd: HIDDEN });

export function onHiddenMessage<Fields>(source: EventEmitter, listener: (fields: Fields) => void): void {
  source.on("internalMessage", (message: Fields & { cmd?: string }) => message.cmd === HIDDEN && listener(message));
}

/** The names of the members that this version of Node.js lacks. */
export function missingInNode(): string[] {
  return [
    ...missingIn<HttpInternals>("http", http, { _connectionListener: "function" }),
    ...missingIn<ServerInternals>("http.Server", new http.Server({ maxHeaderSize: 1 }), {
      _handle: "null",
      _listen2: "function",
      pauseOnConnect: "boolean",
      maxHeaderSize: "number",
    }),
    ...missingIn<ResponseInternals>("http.ServerResponse", new http.ServerResponse(emptyRequest()), {
      _header: "null",
      shouldKeepAlive: "boolean",
    }),
    ...missingIn<ModuleInternals>("Module", Module.prototype, { load: "function" }),
    ...missingIn<ChildInternals>("ChildProcess", ChildProcess.prototype, { spawn: "function" }),
    ...(isPending(new Promise(() => {})) ? [] : ["the state of a promise in util.inspect"]),
  ];
}
