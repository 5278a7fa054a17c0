// Where one server listens: as the application has requested, or on a private port to which the node forwards.
//
// Invariant: the application gets no event for a change between the two, unless that fails.

import { Server as HttpServer } from "node:http";
import { Server as HttpsServer } from "node:https";
import { type AddressInfo, isIP, isIPv6, Server } from "node:net";
import { intercept } from "./events.js";

export type Listen = (this: Server, ...args: unknown[]) => Server;
export type Failure = NodeJS.ErrnoException | undefined;

export interface Address {
  host: string | undefined;
  /** 0 for any port, and for a Unix socket or a descriptor. */
  port: number;
}

export const stockListen = Server.prototype.listen as Listen;

/** The address in the arguments of `listen`. */
export function addressIn([first, second]: unknown[]): Address {
  const options = typeof first === "object" && first ? (first as Partial<Address>) : { port: first, host: second };
  return { host: (typeof options.host === "string" && options.host) || undefined, port: Number(options.port) || 0 };
}

/** Packages such as httpolyglot replace the listener of an HTTPS server, so that it also accepts plain HTTP. */
export function servesPlainHttp(server: Server): boolean {
  if (!(server instanceof HttpsServer)) return server instanceof HttpServer;
  return !server.listeners("connection").some(({ name }) => name === "tlsConnectionListener");
}

/** A visitor's address as a server at the requested address would report it. */
export function asSeenAt({ host = "::" }: Address, address: string): string {
  return host === "::" && !address.includes(":") ? `::ffff:${address}` : address;
}

export function isLoopback(host: string | undefined): boolean {
  return /^(localhost$|::1$|(::ffff:)?127\.)/.test(host ?? "");
}

/** The address at which the node reaches a server that listens on `host`. */
export function reachable(host = "::"): string {
  return host === "::" || host === "0.0.0.0" ? "127.0.0.1" : host;
}

export class Binding {
  #args: unknown[] = [];
  #isDiverted = false;
  /** Takes the server's next `listening` or `error`. */
  #capture: ((failure: Failure) => void) | undefined;

  constructor(readonly server: Server) {
    intercept(server, (event, args) => {
      const capture = this.#capture;
      if (!capture || (event !== "listening" && event !== "error")) return false;
      this.#capture = undefined;
      capture(args[0] as Failure);
      return true;
    });
  }

  get requested(): Address {
    return addressIn(this.#args);
  }

  get isDiverted(): boolean {
    return this.#isDiverted;
  }

  /** The port on which the server really listens. */
  get port(): number | undefined {
    return (Server.prototype.address.call(this.server) as AddressInfo | null)?.port;
  }

  /** Records the arguments of the application's `listen`, without a callback. */
  request(args: unknown[]): void {
    this.#args = args;
  }

  bindAsRequested(): Promise<Failure> {
    this.#isDiverted = false;
    Reflect.deleteProperty(this.server, "address");
    return this.#bind(this.#args);
  }

  /** Listens on `port` or, if that is taken, on any. The server still reports the address that was requested. */
  async divert(host: string, port: number): Promise<Failure> {
    const { host: named = "::", port: own } = this.requested;
    const address = isIP(named) ? named : host;
    const reported = { address, family: isIPv6(address) ? "IPv6" : "IPv4", port: own };
    this.#isDiverted = true;
    if (own > 0) this.server.address = () => (this.server.listening || this.#capture ? { ...reported } : null);
    const failure = await this.#bind([{ host, port }]);
    return failure?.code === "EADDRINUSE" ? this.#bind([{ host, port: 0 }]) : failure;
  }

  /** `close` would emit an event, and would wait for the server's connections. */
  #bind(args: unknown[]): Promise<Failure> {
    const internals = this.server as unknown as { _handle: { close(): void } | null };
    internals._handle?.close();
    internals._handle = null;
    stockListen.apply(this.server, args);
    return new Promise((resolve) => (this.#capture = resolve));
  }
}
