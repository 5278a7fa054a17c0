// The frames that a node sends to a worker.

import type { Packet } from "./packet.js";
import type { Reader } from "./reader.js";

export interface NodeSettings {
  path: string;
  cors_origins: string[];
  max_payload: number;
  ping_interval_ms: number;
  ping_timeout_ms: number;
  allow_eio3: boolean;
  /** Whether the Redis bridge passes broadcasts to other servers. */
  redis?: boolean;
  history: string[];
  replay: { events: string[]; rooms: string[]; retain: string[] };
  recovery_window_ms?: number;
  /** The interval of the node's PING on this link. */
  ping_ms: number;
  /** Absent only from a node that is older than 0.8.0. */
  values?: boolean;
  /** Whether the node has rules for routing keys, and takes CONTESTED. */
  keys?: boolean;
  /** Whether those rules can move a connected socket. */
  moves?: boolean;
  /** Whether the node carries this worker's links to other nodes. */
  carries?: boolean;
}

/**
 * Identifies a bulk join, leave or disconnect by the worker or emitter that issued it, and by that sender's sequence
 * number. Even a join can remove a socket from a broadcast's recipients, if the room is in the broadcast's `except`.
 */
export interface Removal {
  sender: string;
  position: number;
}

export interface Member {
  node: number;
  name: string;
  admin: string;
  /** The node's `server.admin_url`. */
  url?: string;
  /** The address of its worker port, if this process is to use that instead of the admin port. */
  worker_port?: string;
}

/** The cluster as one node knows it. */
export interface Listing {
  nodes: Member[];
  /** The workers that are linked to the node. */
  workers: string[];
  /** Those of `workers` that the node supervises. */
  own: string[];
  guarded: boolean;
  draining: boolean;
  /** Only from the node that supervises this process. */
  limits?: { silence_ms: number; backlog_bytes: number };
}

export interface Handshake {
  method: string;
  url: string;
  headers: [string, string][];
  address: string;
  secure: boolean;
  transport: string;
  protocol: number;
  /** The request's peer for the HTTP server, if that is a local proxy instead of `address`. */
  peer?: string;
  /** Present if the node has left the request unchanged: the rest of the addresses of the caller's connection. */
  ends?: { port: number; local_address: string; local_port: number };
  /** The node has left the size of the headers to the application, and closes the connection for the status 444. */
  own_options?: boolean;
  /** The request is of HTTP/1.1 and has no `Host`, which the server may refuse. */
  lacks_host?: boolean;
  /** The node has not checked the origin, and sends the application's CORS headers. */
  cors?: boolean;
  /** The URL is outside the node's path, and may be for another server. */
  other_path?: boolean;
  /**
   * Whether the node requests digests of what middleware adds to the request, because the session may move to another
   * node, where they must be equal.
   */
  compare?: boolean;
  /** Another node has already accepted the client, and keeps serving it if this worker refuses. */
  repeated?: boolean;
  /** The connection comes from another worker. */
  resumed?: boolean;
  /** Another worker has the connection, and the node only requests whether this one would admit it. */
  trial?: boolean;
  /** Set by the worker: a listener of the application has accepted the connection, and has stated `address`. */
  isRelayed?: boolean;
}

export interface StoredEvent {
  offset: number;
  time: number;
  packet: Packet;
}

/** What a node has of a socket that is resumed or recovered. */
export interface Restoration {
  /** 0 for a resumed socket. */
  claim: number;
  rooms: string[];
  state: Buffer;
}

export interface Eviction {
  kind: "evict";
  number: number;
  namespace: string;
  id: string;
  claim: number;
}

/** A request to give up a connection. */
export interface Release {
  kind: "release";
  conn: number;
  timeout: number;
  optional: boolean;
  /** Whether the connection moves to the worker of a routing key. */
  forKey?: boolean;
}

/** The outcome of a move, for the worker that has released the connection. */
export interface Moved {
  kind: "moved";
  conn: number;
  /** No worker can take the connection now, and the final outcome follows. */
  pending: boolean;
  /** The namespaces whose sessions have ended before another worker admitted them. */
  ended: string[];
  reason: string;
}

/** `number` is that of the request to vacate, or of the handover. */
export interface KeyFrame {
  kind: "vacate" | "locate" | "grant";
  key: string;
  number: number;
}

/** A user has come online or gone offline. `number` is that of the event. */
export interface StatusFrame {
  kind: "status";
  number: number;
  user: string;
  online: boolean;
}

/** `size` is the credit that the frame used. */
export type ConnectionFrame =
  | { kind: "open"; conn: number; handshake: Handshake }
  | { kind: "enter"; conn: number; namespace: string; id: string; packet: Packet; size: number }
  | { kind: "restore"; conn: number; namespace: string; id: string; from: Restoration; packet: Packet }
  | { kind: "verify"; conn: number; namespace: string; id: string; packet: Packet }
  | Release
  | { kind: "data"; conn: number; packet: Packet; size: number }
  | { kind: "upgraded" | "pong" | "drained"; conn: number }
  | { kind: "leftBehind"; conn: number; names: string[] }
  | { kind: "cause"; conn: number; cause: string }
  | { kind: "closed"; conn: number; reason: string }
  | { kind: "joined" | "left"; conn: number; namespace: string; rooms: string[] }
  | { kind: "disconnected"; conn: number; namespace: string }
  | { kind: "claim"; conn: number; key: string; namespace: string }
  | { kind: "unclaim"; conn: number; key: string }
  | Moved;

export type ResponseFrame =
  | { kind: "reply"; request: number; body: { error?: { code: string; message: string }; pages?: number } }
  | { kind: "ack"; request: number; packet: Packet }
  | {
      kind: "history";
      request: number;
      body: { epoch: string; more: boolean; gap: boolean; trimmed?: true };
      events: StoredEvent[];
    };

/** A request that a node has refused by the rules of Engine.IO. */
export interface ConnectionError {
  code: number;
  message: string;
  context: object;
  handshake: Handshake;
}

/** What the home node sends about the link with the number `carried`. */
export type Envelope =
  | { kind: "dialled"; carried: number; revision: number }
  | { kind: "from_one"; carried: number; run: Buffer }
  | { kind: "silence"; carried: number; silent: boolean }
  | { kind: "ended"; carried: number; cause: number; message: string }
  | { kind: "dropped"; carried: number; count: number };

export type NodeFrame =
  | Envelope
  | ConnectionFrame
  | ResponseFrame
  | Eviction
  | KeyFrame
  | StatusFrame
  | { kind: "welcome"; body: { node: Member["node"]; name: string; settings: NodeSettings } }
  | { kind: "cluster"; body: Listing }
  | { kind: "relayed"; sender: string; bytes: Buffer }
  | { kind: "interest"; added: number[]; removed: number[] }
  | { kind: "connection_error"; error: ConnectionError }
  | { kind: "ping" }
  | { kind: "probe" }
  | { kind: "removals"; removals: Removal[] }
  | { kind: "error"; message: string };

/** Throws if the frame is malformed. */
export function decodeFrame(reader: Reader): NodeFrame {
  const frame = decodeFields(reader);
  if (reader.remaining > 0) throw new RangeError(`a frame of kind ${frame.kind} has trailing bytes`);
  return frame;
}

function decodeFields(r: Reader): NodeFrame {
  const size = r.remaining;
  const kind = r.u8();
  switch (kind) {
    case 1:
      return { kind: "welcome", body: r.json() };
    case 2:
      return { kind: "cluster", body: r.json() };
    case 3:
      return { kind: "open", conn: r.u64(), handshake: r.json() };
    case 4:
      return { kind: "enter", conn: r.u64(), namespace: r.str(), id: r.str(), packet: r.packet(), size };
    case 5:
      return { kind: "data", conn: r.u64(), packet: r.packet(), size };
    case 6:
      return { kind: "upgraded", conn: r.u64() };
    case 7:
      return { kind: "pong", conn: r.u64() };
    case 8:
      return { kind: "closed", conn: r.u64(), reason: r.str() };
    case 9:
      return { kind: "joined", conn: r.u64(), namespace: r.str(), rooms: r.strings() };
    case 10:
      return { kind: "left", conn: r.u64(), namespace: r.str(), rooms: r.strings() };
    case 11:
      return { kind: "disconnected", conn: r.u64(), namespace: r.str() };
    case 12:
      return { kind: "relayed", sender: r.str(), bytes: r.bytes() };
    case 13:
      return { kind: "reply", request: r.u32(), body: r.json() };
    case 14:
      return { kind: "ack", request: r.u32(), packet: r.packet() };
    case 15: {
      const event = () => ({ offset: r.u64(), time: r.u64(), packet: r.packet() });
      return { kind: "history", request: r.u32(), body: r.json(), events: r.list(event) };
    }
    case 17:
      return { kind: "ping" };
    case 18:
      return { kind: "error", message: r.str() };
    case 19: {
      const [conn, namespace, id] = [r.u64(), r.str(), r.str()];
      const from = { claim: r.u64(), rooms: r.strings(), state: r.bytes() };
      return { kind: "restore", conn, namespace, id, from, packet: r.packet() };
    }
    case 20:
      return { kind: "release", conn: r.u64(), timeout: r.u32(), optional: r.u8() === 1 };
    case 21:
      return { kind: "evict", number: r.u32(), namespace: r.str(), id: r.str(), claim: r.u64() };
    case 22:
      return { kind: "moved", conn: r.u64(), pending: r.u8() === 1, ended: r.strings(), reason: r.str() };
    case 23:
      return { kind: "claim", conn: r.u64(), key: r.str(), namespace: r.str() };
    case 24:
      return { kind: "vacate", number: r.u32(), key: r.str() };
    case 25:
      return { kind: "grant", key: r.str(), number: r.u64() };
    case 26:
      return { kind: "locate", number: r.u32(), key: r.str() };
    case 27:
      return { kind: "verify", conn: r.u64(), namespace: r.str(), id: r.str(), packet: r.packet() };
    case 28:
      return { kind: "status", number: r.u64(), user: r.str(), online: r.u8() === 1 };
    case 30:
      return { kind: "drained", conn: r.u64() };
    case 31:
      return { kind: "cause", conn: r.u64(), cause: r.str() };
    case 40:
      return { kind: "connection_error", error: r.json() };
    case 32:
      return { kind: "interest", added: r.list(() => r.u32()), removed: r.list(() => r.u32()) };
    case 41:
      return { kind: "dialled", carried: r.u32(), revision: r.u32() };
    case 42:
      return { kind: "from_one", carried: r.u32(), run: r.bytes() };
    case 43:
      return { kind: "silence", carried: r.u32(), silent: r.u8() === 1 };
    case 44:
      return { kind: "ended", carried: r.u32(), cause: r.u8(), message: r.str() };
    case 45:
      return { kind: "dropped", carried: r.u32(), count: r.u32() };
    case 46:
      return { kind: "probe" };
    case 50:
      return { kind: "removals", removals: r.list(() => ({ sender: r.sender(), position: r.u64() })) };
    case 51:
      return { kind: "release", conn: r.u64(), timeout: r.u32(), optional: false, forKey: true };
    case 52:
      return { kind: "unclaim", conn: r.u64(), key: r.str() };
    case 53:
      return { kind: "leftBehind", conn: r.u64(), names: r.strings() };
    default:
      throw new RangeError(`unknown frame kind ${kind}`);
  }
}
