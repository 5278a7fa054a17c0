// A connection in memory, with the members of a TCP socket that HTTP servers and middleware use.

import { type AddressInfo, isIPv6 } from "node:net";
import { Duplex } from "node:stream";

/** A registered symbol, because the preload and the worker may come from different builds of this package. */
const IN_MEMORY = Symbol.for("starling-worker.in-memory");

export function isReplay(socket: object): boolean {
  return IN_MEMORY in socket;
}

export class MemorySocket extends Duplex {
  /** The client's end and the server's. */
  static pair(address: string, encrypted: boolean): [MemorySocket, MemorySocket] {
    const [client, server] = [new MemorySocket(address, encrypted), new MemorySocket(address, encrypted)];
    [client.#other, server.#other] = [server, client];
    return [client, server];
  }

  readonly [IN_MEMORY] = true;
  readonly remotePort = 0;
  readonly localAddress = "0.0.0.0";
  readonly localPort = 0;
  readonly alpnProtocol = "http/1.1";
  readonly encrypted: true | undefined;
  bytesWritten = 0;
  #other!: MemorySocket;

  private constructor(
    readonly remoteAddress: string,
    encrypted: boolean,
  ) {
    super();
    this.encrypted = encrypted || undefined;
    // A guard may end the connection with an error, which the other end sees as a close.
    this.on("error", () => {});
  }

  get remoteFamily(): string {
    return isIPv6(this.remoteAddress) ? "IPv6" : "IPv4";
  }

  override _read(): void {}

  /** As on a network, the other end receives the data after the writer has returned. */
  override _write(chunk: Buffer, _encoding: string, done: () => void): void {
    this.bytesWritten += chunk.length;
    this.#deliver(chunk);
    done();
  }

  override _final(done: () => void): void {
    this.#deliver(null);
    done();
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.#deliver(null);
    done(error);
  }

  address(): AddressInfo {
    return { address: this.localAddress, family: "IPv4", port: this.localPort };
  }

  getPeerCertificate(): object {
    return {};
  }

  destroySoon(): void {
    this.end(() => this.destroy());
  }

  resetAndDestroy(): this {
    return this.destroy();
  }

  #deliver(chunk: Buffer | null): void {
    process.nextTick(() => this.#other.push(chunk));
  }
}

for (const name of ["setTimeout", "setNoDelay", "setKeepAlive", "ref", "unref"]) {
  Reflect.set(MemorySocket.prototype, name, function (this: MemorySocket) {
    return this;
  });
}
