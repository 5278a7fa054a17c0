// Passes a handshake through the application's HTTP server, on a connection in memory that has the client's address.
//
// Invariant: the client is accepted only if the request has reached the engine, and the HTTP server has sent the
// engine's accepting response. The one exception is a redirect with `requireGuards: false`.

import type { IncomingMessage, ServerResponse } from "node:http";
import type { Server } from "node:net";
import type { Duplex } from "node:stream";
import { type Report, StarlingError } from "../errors.js";
import { isBlocked } from "../hosts/node.js";
import type { Handshake } from "../wire/inbound.js";
import type { Connection } from "./connection.js";
import { exchange, type Reply } from "./exchange.js";
import { CLOSED, decide, type HandshakeRules, respond, rulesFor, type Verdict } from "./handshake.js";
import { connectionEvent, isPlain, isUnguarded, mayBeTooLarge } from "./listeners.js";
import { MemorySocket } from "./memory_socket.js";
import { prefixOf } from "./path.js";
import { endsOf } from "./request.js";

/** The node then forwards the request as a page. */
const FOR_ANOTHER_SERVER: Verdict = { accepted: false, status: 421, headers: [], body: "" };
const SWITCHING = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n";
const REDIRECTED = "the HTTP server redirects a handshake. If that leads to https, set server.trusted_proxies on the nodes";

export interface ReplayParts {
  /** The HTTP server to which Socket.IO is attached. */
  server(): Server | undefined;
  /** Whether a client is refused if the server redirects it. */
  isStrict: boolean;
  isSupervised: boolean;
  report: Report;
}

interface Attempt {
  readonly connection: Connection;
  /** Present once the request has reached the engine. */
  verdict?: Promise<Verdict>;
}

export class Replayer {
  readonly #engine: HandshakeRules & { readonly stopping: boolean };
  readonly #parts: ReplayParts;
  readonly #attempts = new WeakMap<object, Attempt>();

  constructor(engine: HandshakeRules & { readonly stopping: boolean }, parts: ReplayParts) {
    this.#engine = engine;
    this.#parts = parts;
  }

  /** Undefined if only the engine has to decide. A connection that moves has passed the server of another worker. */
  run(connection: Connection, handshake: Handshake): Verdict | Promise<Verdict> | undefined {
    if (handshake.resumed) return undefined;
    const server = this.#parts.server();
    if (server && isBlocked(server, handshake.peer ?? handshake.address)) return CLOSED;
    const isIrregular = handshake.lacks_host === true || this.#lacksSlash(handshake);
    if (server && (!isPlain(server) || isIrregular || mayBeTooLarge(server, handshake)))
      return this.#replay(server, connection, handshake);
    return handshake.other_path && !handshake.url.startsWith(this.#path) ? FOR_ANOTHER_SERVER : undefined;
  }

  /** Whether the HTTP server would pass a handshake through code of the application before Engine.IO gets it. */
  hasGuards(): boolean {
    const server = this.#parts.server();
    return server ? !isUnguarded(server) : false;
  }

  /** Takes a request that has reached the engine. Returns false if it is no replay. */
  receive(request: IncomingMessage, output: ServerResponse | Duplex): boolean {
    const attempt = this.#attempts.get(request.socket);
    if (!attempt || attempt.verdict) return Boolean(attempt);
    attempt.verdict = decide(rulesFor(this.#engine, attempt.connection), attempt.connection.adoptRequest(request));
    const finish = (verdict: Verdict) => {
      if ("setHeader" in output) respond(output, verdict);
      else if (verdict.accepted) output.write(SWITCHING);
      else output.destroy();
    };
    // `#replay` passes a failure on.
    attempt.verdict.then(finish).catch(() => request.socket.destroy());
    return true;
  }

  /**
   * Whether the handshake's URL lacks the trailing slash of the Socket.IO path, and the process runs under
   * `starling start`. A node accepts such a URL, but here the application's HTTP server must decide about it.
   */
  #lacksSlash({ url }: Handshake): boolean {
    return this.#parts.isSupervised && `${url.slice(0, url.indexOf("?"))}/` === this.#path;
  }

  get #path(): string {
    return prefixOf(this.#engine.opts);
  }

  async #replay(server: Server, connection: Connection, handshake: Handshake): Promise<Verdict> {
    const [client, socket] = MemorySocket.pair(handshake.peer ?? handshake.address, handshake.secure);
    Object.assign(socket, endsOf(handshake));
    const attempt: Attempt = { connection };
    this.#attempts.set(socket, attempt);
    connection.once("close", () => socket.destroy());
    server.emit(connectionEvent(server), socket);
    // The node may serve the engine at another path than the application does.
    const { url, other_path: isOtherPath } = handshake;
    const isKept = isOtherPath || url.startsWith(this.#path) || this.#lacksSlash(handshake);
    const path = isKept ? url : url.replace(/^[^?]*/, () => this.#path);
    const reply = await exchange(client, path, handshake.headers);
    const verdict = await attempt.verdict;
    if (verdict?.accepted && reply?.status === 101 && socket.writable) {
      // A listener that checks asynchronously can only close the connection afterwards.
      client.resume().on("end", () => this.#engine.stopping || connection.close());
      return verdict;
    }
    socket.destroy();
    if (!verdict) return this.#intercepted(connection, handshake, reply);
    if (!reply || reply.status === 101) return verdict.accepted ? CLOSED : verdict;
    const isAccepted = verdict.accepted && reply.status === 200 && reply.body === "";
    return isAccepted ? { ...verdict, headers: reply.headers } : { accepted: false, ...reply };
  }

  /** The verdict for a request that has not reached the engine. */
  #intercepted(connection: Connection, handshake: Handshake, reply: Reply | undefined): Verdict | Promise<Verdict> {
    if (!reply) return CLOSED;
    if (handshake.other_path && reply.status < 300) return FOR_ANOTHER_SERVER;
    const { isStrict, isSupervised, report } = this.#parts;
    const isRedirect = reply.status >= 300 && reply.status < 400;
    if (isRedirect && !isSupervised) report(new StarlingError("guard_skipped", REDIRECTED));
    if (!isRedirect || isStrict) return { accepted: false, ...reply };
    return decide(rulesFor(this.#engine, connection), connection.request);
  }
}
