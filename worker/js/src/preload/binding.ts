// Where one server listens: as the application has requested, or on a private port to which the node forwards.
//
// Invariant: the application gets no event for a change between the two, unless that fails.

import { lookup } from "node:dns/promises";
import { type AddressInfo, isIP, isIPv6, type ListenOptions, Server } from "node:net";
import { attemptOf, closeListener, handleOf, listenAtOnce, notifyPrimaryOnce } from "../hosts/node.js";
import { intercept } from "./events.js";
import { resumeTls, suspendTls } from "./https.js";

export type Listen = (this: Server, ...args: unknown[]) => Server;
export type Failure = NodeJS.ErrnoException | undefined;

export interface Address {
  host: string | undefined;
  /** 0 for any port, and for a Unix socket or a descriptor. */
  port: number;
}

export const stockListen = Server.prototype.listen as Listen;

/** The address in the arguments of `listen`. */
function addressIn([first, second]: unknown[]): Address {
  const options = typeof first === "object" && first ? (first as Partial<Address>) : { port: first, host: second };
  return { host: (typeof options.host === "string" && options.host) || undefined, port: Number(options.port) || 0 };
}

/** Whether the arguments of `listen` name a valid TCP port or request any, and name no path, descriptor or handle. */
export function requestsTcpPort([first]: unknown[]): boolean {
  const options = typeof first === "object" && first ? first : { port: typeof first === "function" ? 0 : first };
  const { port, fd, handle } = options as Record<string, unknown>;
  if (!("port" in options) || typeof fd === "number" || handle || handleOf(options)) return false;
  const number = typeof port === "string" && port.trim() ? Number(port) : (port ?? 0);
  return typeof number === "number" && Number.isInteger(number) && number >= 0 && number < 65536;
}

/** What a listener throws must be an uncaught exception, and no rejected promise. */
export function emitSoon(server: Server, event: string, ...args: unknown[]): void {
  process.nextTick(() => server.emit(event, ...args));
}

/** A visitor's address as a server at the requested address would report it. */
export function asSeenAt({ host = "::" }: Address, address: string): string {
  return host === "::" && !address.includes(":") ? `::ffff:${address}` : address;
}

export class Binding {
  #args: unknown[] = [];
  #isDiverted = false;
  #isStarting = false;
  #hasAnyPort = false;
  /** Takes the server's next `listening` or `error`. */
  #capture: ((failure: Failure) => void) | undefined;
  #attempt: unknown;
  /** Each handshake reads the port, which would take a system call. */
  #known: { handle: unknown; port: number | undefined } | undefined;

  constructor(readonly server: Server) {
    intercept(server, (event, args) => {
      const capture = this.#capture;
      // The application has closed the server during an attempt, which then has no event.
      const isCancelled = event === "close" && this.#attempt !== attemptOf(server);
      if (capture && isCancelled) {
        this.#capture = undefined;
        capture(undefined);
      }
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

  /** The options of the application's `listen`, if it has passed an object. */
  get options(): ListenOptions {
    const [first] = this.#args;
    return typeof first === "object" && first ? first : {};
  }

  /** Whether the application has left the choice of the port to the system. */
  get hasAnyPort(): boolean {
    return this.#hasAnyPort;
  }

  /** Whether the application has yet to get the event `listening`. */
  get isStarting(): boolean {
    return this.#isStarting;
  }

  /** Whether the server listens, or is about to. */
  get isOpen(): boolean {
    return this.server.listening || this.#capture !== undefined;
  }

  /** The port on which the server really listens. */
  get port(): number | undefined {
    const handle = handleOf(this.server);
    if (!handle || handle !== this.#known?.handle)
      this.#known = { handle, port: (Server.prototype.address.call(this.server) as AddressInfo | null)?.port };
    return this.#known.port;
  }

  /** Records the arguments of the application's `listen`, without a callback. */
  request(args: unknown[]): void {
    this.#args = args;
    this.#isStarting = true;
    this.#hasAnyPort = this.requested.port === 0;
  }

  /** Replaces a host name and port 0 in the request by the address that a stock server gets for them. */
  async resolve(): Promise<void> {
    const { host, port } = this.requested;
    if (port > 0 && (!host || isIP(host))) return;
    const bound = this.#isDiverted ? { ...(await lookup(host!)), port } : (this.server.address() as AddressInfo);
    this.#args = [{ ...this.options, host: host && bound.address, port: bound.port }];
    if (this.#isDiverted) this.reportRequested(bound.address);
  }

  /** Gives the application the event `listening`. */
  announce(): void {
    notifyPrimaryOnce(this.server);
    process.nextTick(() => {
      this.#isStarting = false;
      this.server.emit("listening");
    });
  }

  /** Makes `server.address()` return the requested address, with `fallback` for a host name. */
  reportRequested(fallback: string): void {
    const { host = "::", port } = this.requested;
    const address = isIP(host) ? host : fallback;
    const reported = { address, family: isIPv6(address) ? "IPv6" : "IPv4", port };
    if (port > 0) this.server.address = () => (this.isOpen ? { ...reported } : null);
  }

  bindAsRequested(): Promise<Failure> {
    this.#isDiverted = false;
    Reflect.deleteProperty(this.server, "address");
    return this.#bind(this.#args);
  }

  /**
   * Makes the server listen on a private port chosen by the OS. It still reports the address that was passed to
   * `listen`.
   */
  divert(host: string): Promise<Failure> {
    this.#isDiverted = true;
    this.reportRequested(host);
    return this.#bind([{ host, port: 0, signal: this.options.signal }]);
  }

  /** As `divert`, but the server listens when the call returns, and shares its port with no child of a cluster. */
  park(host: string): Promise<Failure> {
    this.#isDiverted = true;
    this.reportRequested(host);
    return this.#replaceListener(() => listenAtOnce(this.server, host));
  }

  #bind(args: unknown[]): Promise<Failure> {
    return this.#replaceListener(() => stockListen.apply(this.server, args));
  }

  #replaceListener(listen: () => void): Promise<Failure> {
    closeListener(this.server);
    (this.#isDiverted ? suspendTls : resumeTls)(this.server);
    listen();
    this.#attempt = attemptOf(this.server);
    return new Promise((resolve) => (this.#capture = resolve));
  }
}
