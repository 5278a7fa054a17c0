// Every member of socket.io that this package uses although it is not public.

import type { Namespace, Server, ServerOptions, Socket } from "socket.io";
import type { Adapter } from "socket.io-adapter";
import type { Decoder, Encoder } from "socket.io-parser";
import { StarlingError } from "./errors.js";

interface ServerInternals {
  _nsps: Map<string, Namespace>;
  parentNsps: Map<unknown, Namespace>;
  parentNamespacesFromRegExp?: Map<RegExp, Namespace>;
  opts: Partial<ServerOptions>;
  readonly _opts: Partial<ServerOptions>;
  _parser: { Decoder: new () => Decoder };
  encoder: Pick<Encoder, "encode">;
  onconnection(connection: object): void;
}

interface NamespaceInternals {
  /** The middleware of `use`. */
  _fns: unknown[];
  _add(client: Socket["client"], auth: Record<string, unknown>, added: unknown): Promise<void>;
  _remove(socket: Pick<Socket, "id">): void;
  _createSocket(client: Socket["client"], auth: Record<string, unknown>): Promise<Socket>;
  _onServerSideEmit(args: unknown[]): void;
  run(socket: Socket, done: (error?: Error) => void): void;
  emitReserved(event: string, socket: Socket): boolean;
}

export interface SocketInternals {
  id: string;
  pid: string | undefined;
  recovered: boolean;
  adapter: Adapter;
  /** The callbacks that wait for the client's acks. */
  acks: Map<number, unknown>;
  /** The middleware of `socket.use`. */
  fns: unknown[];
  ack(id: number): (...args: unknown[]) => void;
  /** The listeners of `socket.onAny`, which `onevent` calls. */
  _anyListeners?: unknown[];
  onevent(packet: object): void;
  dispatch(event: unknown[]): void;
  run(event: unknown[], done: (error?: Error) => void): void;
  emitReserved(event: string, ...args: unknown[]): boolean;
  _cleanup(): void;
  _onerror(error: Error): void;
  _onclose(reason: string, description?: unknown): void;
  notifyOutgoingListeners(packet: object): void;
  packet(packet: object, flags?: object): void;
}

export const serverInternals = (io: Server) => io as unknown as ServerInternals;
export const namespaceInternals = (namespace: Namespace) => namespace as unknown as NamespaceInternals;
export const socketInternals = (socket: Socket) => socket as unknown as SocketInternals;

/** Throws unless `io` is a server of a supported version. */
export function checkInternals(io: Server): void {
  const server: Partial<ServerInternals> = serverInternals(io) ?? {};
  const namespace: Partial<NamespaceInternals> = namespaceInternals(io?.sockets) ?? {};
  const members = {
    "Server._nsps": server._nsps,
    "Server._opts": server._opts,
    "Server._parser": server._parser,
    "Namespace._createSocket": namespace._createSocket,
    "Namespace._onServerSideEmit": namespace._onServerSideEmit,
  };
  const missing = Object.entries(members).flatMap(([name, member]) => (member ? [] : [name]));
  if (missing.length > 0) {
    const message = `useStarling needs a Server of socket.io 4.6 to 4.8; this object lacks ${missing.join(", ")}`;
    throw new StarlingError("unsupported", message);
  }
}
