// Reads and edits the history of a room, and joins a socket to a room with its history.

import type { Socket } from "socket.io";
import { PacketType } from "socket.io-parser";
import { adapterOf } from "./adapter/adapter.js";
import type { Broadcaster } from "./adapter/broadcaster.js";
import { admittedConnection, isInMiddleware } from "./engine/connection.js";
import { type Report, StarlingError } from "./errors.js";
import type { Cluster } from "./link/cluster.js";
import { nextRequest } from "./link/link.js";
import type { Codec } from "./parser.js";
import type { Sessions } from "./session/sessions.js";
import { performance, sleep } from "./timers.js";
import type { HistoryPage, HistoryPosition, HistoryQuery, HistoryRange, JoinOptions, JoinResult } from "./types.js";
import type { ResponseFrame } from "./wire/inbound.js";
import { frames } from "./wire/outbound.js";
import { copyOf } from "./wire/packet.js";
import { nameOf } from "./wire/room_names.js";
import { typeOf } from "./wire/room_types.js";

const NOTHING: JoinResult = Object.freeze({ count: 0, complete: false });
/** How long a request is repeated while nodes fail over. */
const FAILOVER_MS = 10_000;
const RETRY_MS = 200;
const PERMANENT_CODES = ["bad_request", "too_large", "conflict"];

export class History {
  readonly #cluster: Cluster;
  readonly #broadcaster: Broadcaster;
  readonly #sessions: Sessions;
  readonly #codec: Codec;
  readonly #report: Report;

  constructor(cluster: Cluster, broadcaster: Broadcaster, sessions: Sessions, codec: Codec, report: Report) {
    this.#codec = codec;
    this.#sessions = sessions;
    this.#cluster = cluster;
    this.#broadcaster = broadcaster;
    this.#report = report;
  }

  /** A failure in the cluster does not reject: in a `connection` handler that would end the process. */
  async join(socket: Socket, room: string, range: JoinOptions): Promise<JoinResult> {
    const wanted = this.#validate(nameOf(room), range);
    const isRestored = this.#sessions.isRestoredIn(socket, nameOf(room));
    const fields = { ...(isRestored ? { last: 0 } : wanted), positions: Boolean(range.positions), type: typeOf(room) };
    if (isRestored && this.#sessions.mayEndAnyTime(socket)) {
      // The socket gets the room's events already, so the request can wait until the node has the socket.
      await admittedConnection(socket)?.link.sync();
      if (!this.#sessions.isRestoredIn(socket, nameOf(room))) return NOTHING;
    }
    const connection = admittedConnection(socket);
    if (!connection) {
      if (!isInMiddleware(socket)) return NOTHING;
      throw invalid("starling.join needs a connected socket: call it in a connection handler, not in middleware");
    }
    const { link, conn } = connection;
    this.#sessions.held.countChange(socket);
    link.noteChange();
    const request = nextRequest();
    const reply = link.request(frames.joinHistory(request, conn, socket.nsp.name, nameOf(room), fields), request);
    adapterOf(socket.nsp).joined(socket.id, new Set([room]));
    const response = await reply;
    if (!(response instanceof StarlingError)) return (response as { body: unknown }).body as JoinResult;
    if (admittedConnection(socket) && socket.rooms.has(room)) {
      void socket.join(room);
      const message = `a socket joined room ${JSON.stringify(room)} without its history: ${response.message}`;
      this.#report(new StarlingError("request_failed", message, { cause: response }));
    }
    return NOTHING;
  }

  async read(room: string, query: HistoryQuery): Promise<HistoryPage> {
    const { before, since } = (query ?? {}) as { before?: number; since?: number };
    if (before !== undefined && since !== undefined) throw invalid("a history range has either since or before");
    const range = this.#validate(room, { ...query, since: before ?? since } as HistoryRange);
    const fields = { ...range, since, before, limit: query.limit };
    if (query.limit !== undefined && !isU32(query.limit)) throw invalid("limit must be a whole number below 2^32");
    // The page must include this worker's earlier events.
    await this.#broadcaster.confirmed();
    const response = await this.#request((request) => frames.read(request, query.namespace ?? "/", room, fields));
    if (response.kind !== "history") throw new StarlingError("protocol_error", "a node replied without history");
    const events = response.events.map(({ offset, time, packet }) => {
      const [event, ...args] = this.#codec.decode(packet);
      return { offset, time, event: event as string, args };
    });
    const { epoch, more, gap, trimmed } = response.body;
    return { epoch, more, gap, events, ...(trimmed && { trimmed }) };
  }

  /** Replaces the event at a position with `data`, its name and arguments, or removes it. */
  async edit(room: string, position: HistoryPosition, data?: unknown[]): Promise<boolean> {
    const { epoch, offset, namespace = "/" } = position ?? {};
    this.#requireHistory(room);
    if (!isCount(offset) || !isPrintable(epoch) || typeof namespace !== "string" || !/^\/[^,\0]*$/.test(namespace))
      throw invalid("a position is { epoch, offset }, with an optional namespace");
    const packet = data && copyOf(this.#codec.encode({ type: PacketType.EVENT, nsp: namespace, data }));
    const response = await this.#request((request) => frames.edit(request, namespace, room, epoch, offset, packet));
    return ((response as { body: unknown }).body as { found: boolean }).found;
  }

  async #request(encode: (request: number) => Buffer): Promise<ResponseFrame> {
    const deadline = performance.now() + FAILOVER_MS;
    for (let attempt = 0; ; attempt++) {
      const links = this.#cluster.preferred;
      const [link, request] = [links[attempt % links.length], nextRequest()];
      if (!link) throw new StarlingError("node_unreachable", "cannot reach the history: no node is linked");
      const response = await link.request(encode(request), request);
      if (!(response instanceof StarlingError)) return response;
      const { code = "" } = (response.cause ?? {}) as { code?: string };
      if (PERMANENT_CODES.includes(code) || performance.now() > deadline) throw response;
      await sleep(RETRY_MS);
    }
  }

  #requireHistory(room: string): void {
    if (!this.#broadcaster.rules.hasHistory(room)) {
      const patterns = JSON.stringify(this.#broadcaster.rules.history);
      throw invalid(`room ${JSON.stringify(room)} has no history: the node's workers.history is ${patterns}`);
    }
  }

  /** A range often comes from a client, and a value that the node cannot decode would end the link. */
  #validate(room: string, range: HistoryRange): HistoryRange {
    this.#requireHistory(room);
    const { last, since, epoch } = (range ?? {}) as { last?: number; since?: number; epoch?: string };
    if (isU32(last) && since === undefined) return { last };
    if (isCount(since) && isPrintable(epoch) && last === undefined) return { since, epoch };
    throw invalid("a history range is either { last } or { since, epoch }, with whole numbers that are not negative");
  }
}

function isCount(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0;
}

function isU32(value: unknown): value is number {
  return isCount(value) && value < 2 ** 32;
}

function isPrintable(value: unknown): value is string {
  return typeof value === "string" && /^[ -~]*$/.test(value);
}

function invalid(message: string): StarlingError {
  return new StarlingError("invalid_argument", message);
}
