// The public types of the package.

import type { SecureContextOptions } from "node:tls";
import type { Socket } from "socket.io";
import type { StarlingError } from "./errors.js";
import type { Count, CountOptions, PresenceOptions, PresencePage, Status, StatusHandler } from "./presence/types.js";

/** The authorities to trust, and a client certificate for a proxy that requires one. */
export type TlsOptions = Pick<SecureContextOptions, "ca" | "cert" | "key" | "passphrase" | "pfx">;

export interface StarlingOptions {
  /**
   * The admin address of any node, such as `http://127.0.0.1:3001`. The worker finds the other nodes. With a list, or
   * several addresses separated by commas, it can start while one of them is down. Default: `STARLING_URL`.
   */
  url?: string | readonly string[] | undefined;
  /**
   * An admin key with the role `worker`. None is needed on loopback while the node has no keys. Default:
   * `STARLING_KEY`.
   */
  key?: string | Buffer | undefined;
  /** For an `https` url. Default: the authorities that Node.js trusts. */
  tls?: TlsOptions | undefined;
  /**
   * A client that reconnects with the same credentials gets its id, rooms, `data` and missed events back. This is
   * socket.io's `connectionStateRecovery`, in which middleware always runs. Default: false.
   */
  recover?: boolean;
  /**
   * Clients stay connected when this worker stops or crashes. Another worker runs the middleware and `connection` for
   * them, with the same id, handshake, rooms and `data`, and with `socket.recovered` set. Default: false.
   */
  resume?: boolean;
  /** A standby worker gets connections only while no other worker is linked. Default: false. */
  standby?: boolean;
  /**
   * Whether this worker gets clients. By default a server without middleware and handlers gets none, once the cluster
   * has had a worker with either.
   */
  serveClients?: boolean;
  /** The port of this worker's pages, for `workers.serve_http`. Default: that of the attached HTTP server. */
  httpPort?: number | undefined;
  /**
   * Whether it is an error if a client's handshake would bypass a check of the application's HTTP server, such as that
   * of client certificates. With `false`, the worker warns and admits the client. Default: true.
   */
  requireGuards?: boolean;
  /** The worker's name in the node's status and log. Default: host name and process id. */
  name?: string;
  /** How long `useStarling` retries while the node is unreachable or starting, in ms. Default: no limit. */
  connectTimeout?: number;
  /** Clients wait in their handshake until this resolves, for an application that adds middleware later. */
  ready?: Promise<unknown>;
  /**
   * Bytes buffered for one node before its link is ended. Volatile events are dropped from a quarter of it, or 16
   * MiB. Default: 256 MiB.
   */
  maxBufferSize?: number;
  /** Receives problems that no caller awaits, such as a lost link. Default: `process.emitWarning`. */
  onWarning?: (warning: StarlingError) => void;
}

/** The last events of a room, or those after an offset that an earlier result gave together with its epoch. */
export type HistoryRange = { last: number } | { since: number; epoch: string };

export type JoinOptions = HistoryRange & {
  /** The client receives the event `room:position` with `{ room, epoch, offset }` before each stored event. */
  positions?: boolean;
};

/** With `before`, the newest events that are older than that offset. */
export type HistoryQuery = (HistoryRange | { before: number; epoch: string }) & {
  /** Default: `/`. */
  namespace?: string;
  /** The most events to return after `since`, or before `before`. */
  limit?: number;
};

/** The position of a stored event. */
export interface HistoryPosition {
  epoch: string;
  offset: number;
  /** Default: `/`. */
  namespace?: string;
}

export interface JoinResult {
  /** The number of old events that were sent to the client. */
  count: number;
  /** False if stored events could not be sent, or some after `since` are missing. */
  complete: boolean;
  /** Present if the room has fewer events than `last`, and retention may have dropped older ones. */
  trimmed?: true;
  /** The position after which live events follow. Absent if the history could not be read. */
  epoch?: string;
  offset?: number;
}

export interface HistoryEvent {
  offset: number;
  /** When the room's owner accepted the event, in ms since 1970. */
  time: number;
  event: string;
  args: unknown[];
}

export interface HistoryPage {
  epoch: string;
  /** Oldest first. */
  events: HistoryEvent[];
  /** Whether the range has more events than this page. */
  more: boolean;
  /** Whether events after `since` are missing, because they have expired or the epoch has changed. */
  gap: boolean;
  /** Present if the room has fewer events than `last`, and retention may have dropped older ones. */
  trimmed?: true;
}

export interface Starling {
  /** The id under which the nodes know this worker. */
  readonly id: string;
  /** The names of the nodes that are linked now. */
  readonly nodes: string[];
  /**
   * Calls the synchronous function `emit`, and resolves when the cluster has acknowledged the events that it sent to
   * history rooms. Rejects if one of them may not be stored, or if there was none.
   */
  stored(emit: () => void): Promise<void>;
  /**
   * Joins a room that matches `workers.history`. The client gets the old events and then the live ones, with no gap and
   * no repeat. If the history cannot be read, the socket still joins, and the result has `complete: false`. A resumed
   * or recovered socket that is still in the room gets no old events.
   */
  join(socket: Socket, room: string | number, range: JoinOptions): Promise<JoinResult>;
  /** Reads stored events of a room that matches `workers.history`. */
  history(room: string | number, query: HistoryQuery): Promise<HistoryPage>;
  /**
   * Removes one event from a room's history, and erases it. Members are not notified. Resolves to false if the
   * position is unknown.
   */
  remove(room: string | number, position: HistoryPosition): Promise<boolean>;
  /** Like `remove`, but another event takes the position and the time. A removed event cannot be replaced. */
  replace(room: string | number, position: HistoryPosition, event: string, ...args: unknown[]): Promise<boolean>;
  /**
   * With `workers.route_by`, a number that rises each time that the socket's key passes to a worker. Store it with what
   * the key stands for, and refuse a save with a lower one: in a partition two workers can hold one key. Undefined
   * without a key.
   */
  handover(socket: Socket): number | undefined;
  /**
   * Names the socket's user, or clears the name with null. A user has 1 to 256 bytes without control characters, and
   * `info` at most 1,024 bytes as JSON; anything else throws. In middleware it decides who may recover the session.
   */
  identify(socket: Socket, user: string | null, info?: unknown): void;
  /**
   * Counts the sockets and users of a room, or of the namespace, in the whole cluster. It includes this worker's
   * earlier changes, and settles within 2 s. Rejects if no node responds.
   */
  count(room?: string | number, options?: CountOptions): Promise<Count>;
  /** As `count`, but lists a page of the users. */
  presence<Info = unknown>(room?: string | number, options?: PresenceOptions): Promise<PresencePage<Info>>;
  /**
   * Adds a handler for a user's first socket, or for when the last one has been gone for `workers.offline_after`. An
   * event goes to one worker, in order for each user, and is repeated until its handlers have succeeded.
   */
  on(status: Status, handler: StatusHandler): this;
  /**
   * Stops the worker gracefully: it gets no new clients, and its clients move to other workers over `window` ms
   * (default: 5,000, or 0 without `resume` if there is at most one other worker). Resolves when their handlers have
   * finished, or are 10 s old, and the links are closed.
   */
  close(options?: { window?: number }): Promise<void>;
}
