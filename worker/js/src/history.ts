// Reads the history of a room, and joins a socket to a room with its history.

import type { Socket } from "socket.io";
import { adapterOf } from "./adapter/adapter.js";
import type { Broadcaster } from "./adapter/broadcaster.js";
import { admittedConnection, isInMiddleware } from "./engine/connection.js";
import { type Report, StarlingError } from "./errors.js";
import type { Cluster } from "./link/cluster.js";
import { nextRequest } from "./link/link.js";
import type { HistoryPage, HistoryQuery, HistoryRange, JoinResult } from "./types.js";
import { frames } from "./wire/outbound.js";
import { argumentsOf } from "./wire/packet.js";

const NOTHING: JoinResult = Object.freeze({ count: 0, complete: false });

export class History {
  readonly #cluster: Cluster;
  readonly #broadcaster: Broadcaster;
  readonly #report: Report;

  constructor(cluster: Cluster, broadcaster: Broadcaster, report: Report) {
    this.#cluster = cluster;
    this.#broadcaster = broadcaster;
    this.#report = report;
  }

  /** A failure in the cluster does not reject: in a `connection` handler that would end the process. */
  async join(socket: Socket, room: string, range: HistoryRange): Promise<JoinResult> {
    const fields = this.#validate(String(room), range);
    const connection = admittedConnection(socket);
    if (!connection) {
      if (!isInMiddleware(socket)) return NOTHING;
      throw invalid("starling.join needs a connected socket: call it in a connection handler, not in middleware");
    }
    const { link, conn } = connection;
    const request = nextRequest();
    const reply = link.request(frames.joinHistory(request, conn, socket.nsp.name, String(room), fields), request);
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
    const fields = { ...this.#validate(room, query), limit: query.limit };
    if (query.limit !== undefined && !isU32(query.limit)) throw invalid("limit must be a whole number below 2^32");
    // The page must include this worker's earlier events.
    await this.#broadcaster.confirmed();
    const [link] = this.#cluster.links;
    if (!link) throw new StarlingError("node_unreachable", "cannot read history: no node is linked");
    const request = nextRequest();
    const response = await link.request(frames.read(request, query.namespace ?? "/", room, fields), request);
    if (response instanceof StarlingError) throw response;
    if (response.kind !== "history") throw new StarlingError("protocol_error", `${link.name} replied without history`);
    const events = response.events.map(({ offset, time, packet }) => {
      const [event, ...args] = argumentsOf(packet);
      return { offset, time, event: event as string, args };
    });
    const { epoch, more, gap } = response.body;
    return { epoch, more, gap, events };
  }

  /** A range often comes from a client, and a value that the node cannot decode would end the link. */
  #validate(room: string, range: HistoryRange): HistoryRange {
    if (!this.#broadcaster.hasHistory(room)) {
      const patterns = JSON.stringify(this.#broadcaster.historyRooms);
      throw invalid(`room ${JSON.stringify(room)} has no history: the node's workers.history is ${patterns}`);
    }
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
