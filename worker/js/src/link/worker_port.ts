// Connects to a node's worker port, whose TLS certificate is signed with the worker key instead of by an authority.
//
// Invariant: a request gets its socket only after the certificate has been verified, so no other server sees the key.

import { createHmac, timingSafeEqual } from "node:crypto";
import { Agent, type AgentOptions, ClientRequest, type ClientRequestArgs, type RequestOptions } from "node:http";
import { createConnection, type Socket, type TcpNetConnectOpts } from "node:net";
import type { Duplex } from "node:stream";
import { connect, TLSSocket } from "node:tls";
import { urlToHttpOptions } from "node:url";
import { StarlingError } from "../errors.js";
import { clearTimeout, setTimeout } from "../timers.js";

export const WORKER_PORT_SCHEME = "starling:";
const CONNECT_MS = 3000;
const MISMATCHES_MAX = 3;
const TAG_BYTES = 32;

export const isWorkerPort = (url: string): boolean => url.startsWith(WORKER_PORT_SCHEME);

/** The connection beneath each TLS socket of a worker port. */
const carriers = new WeakMap<Socket, Socket>();

/** Resets a connection, so that the system discards its undelivered bytes. Node.js cannot do that for HTTPS. */
export function reset(socket: Socket): void {
  const tcp = socket instanceof TLSSocket ? carriers.get(socket) : socket;
  if (tcp?.readyState === "open") tcp.resetAndDestroy();
}

export class WorkerPortAgent extends Agent {
  readonly #key: string;
  /** How often each node has had another secret; undefined once a node has had the right one. */
  #mismatches: Map<string, number> | undefined = new Map();

  constructor(credentials: Record<string, string>, options: AgentOptions = {}) {
    super(options);
    this.#key = credentials.authorization?.replace("Bearer ", "") ?? "";
  }

  request(url: string, options: RequestOptions): ClientRequest {
    return new ClientRequest({ ...urlToHttpOptions(new URL(url)), ...options, protocol: "http:", agent: this });
  }

  createConnection(options: ClientRequestArgs, done: (error: Error | null, socket: Duplex) => void): undefined {
    const tcp = createConnection(options as TcpNetConnectOpts);
    let socket = tcp;
    const silence = `no response in ${CONNECT_MS} ms; a firewall may block TCP port ${options.port}`;
    const timer = setTimeout(() => socket.destroy(new Error(silence)), CONNECT_MS);
    const finish = (error: Error | null) => {
      clearTimeout(timer);
      socket.off("error", finish);
      done(error, socket);
    };
    tcp.setNoDelay(true).on("error", finish);
    tcp.once("connect", () => {
      const secure = connect({ socket: tcp.off("error", finish), minVersion: "TLSv1.3", rejectUnauthorized: false });
      socket = secure.on("error", finish);
      carriers.set(secure, tcp);
      secure.once("secureConnect", () => {
        if (!isSigned(secure.getPeerCertificate().raw, this.#key)) return void secure.destroy(this.#mismatch(secure));
        this.#mismatches = undefined;
        finish(null);
      });
    });
  }

  /** A name may list a node of another cluster too, so the error is final only after all addresses have had a turn. */
  #mismatch({ remoteAddress, remotePort }: TLSSocket): Error {
    const message = `the node at ${remoteAddress} port ${remotePort} has another STARLING_SECRET`;
    const count = (this.#mismatches?.get(message) ?? 0) + 1;
    this.#mismatches?.set(message, count);
    return count >= MISMATCHES_MAX ? new StarlingError("link_refused", message) : new Error(message);
  }
}

/** The certificate ends in two tags over its other bytes, one for each secret of a rotation. */
function isSigned(certificate: Buffer | undefined, key: string): boolean {
  if (!key || !certificate || certificate.length <= 2 * TAG_BYTES) return false;
  const [signed, tags] = [certificate.subarray(0, -2 * TAG_BYTES), certificate.subarray(-2 * TAG_BYTES)];
  const expected = createHmac("sha256", key).update(signed).digest();
  return [tags.subarray(0, TAG_BYTES), tags.subarray(TAG_BYTES)].some((tag) => timingSafeEqual(tag, expected));
}
