// The frames that a worker sends to a node.

import type { Removal } from "./inbound.js";
import type { Packet } from "./packet.js";
import { Writer } from "./writer.js";

export const VOLATILE = 1;
export const LOCAL = 2;
export const SUBMIT = 4;
export const RESUBMIT = 8;
export const FOR_REPLAY = 16;
/**
 * The frame flags for a broadcast to a single room such as 7: `n` if the room is a number, and `t` if it is the text
 * "7". Other combinations of room types travel as an extra entry in `except`.
 */
const TYPE_FLAGS: Record<string, number> = { n: 32, t: 64 };
/** The flag of `admit` for a socket whose session the nodes store for recovery. */
export const SESSION = 2;
/** The flag of `toAll` for frames that the home node applies too. */
export const WITH_HOME = 2;
/** The flags of `report`. */
const REPORT_FLAGS = { withdrawn: 0, quiet: 1, busy: 4 };
const WITH_STATE = 2;
/** The HELLO fields with constant values. They name the features of this package. */
const CONSTANT_KEYS = { pongs: true, probes: true, interest: true, seen: true, types: true, removals: true };
/** The value of the unused field `seq` of BROADCAST and PUBLISH. */
const NO_SEQ = 0;
/** The type code of the AFTER frame, which lists the other workers' bulk operations that a node must apply first. */
export const AFTER = 119;

export interface Target {
  namespace: string;
  rooms: readonly string[];
  except: readonly string[];
  /** Encodes which of the room names are numbers and which are text, as 7 and "7" (see room_types.ts). */
  types?: string;
}

export interface Hello {
  id: string;
  name: string;
  machine: string | undefined;
  window: number;
  standby: boolean;
  number: number;
  resume: boolean;
  recover: boolean;
  recovery_ms: number;
  keys: number;
  profile: Profile;
}

/** What a worker states about its application. */
export interface Profile {
  handlers: boolean;
  path: string | undefined;
  clients: boolean | undefined;
  guarded: boolean;
  http_port: number | undefined;
  presence: true | undefined;
  connection_errors: true | undefined;
  replays: true | undefined;
  peer_token: string | undefined;
  serves_after_signal: true | undefined;
  lingers: true | undefined;
}

/** The part of HELLO that describes the worker's other links. */
export interface LinkHistory {
  position: number;
  visible: number;
  peers: string[];
  partial: boolean;
  backlog: Resumption;
}

/** Describes the operations that follow HELLO because the node has not confirmed them. */
export interface Resumption {
  /** The position of the last operation for all nodes that is not among them. */
  after: number;
  /** The position of the last visible one that was dropped without the node's confirmation, or 0. */
  lost: number;
  notices?: Notices;
}

/** Describes the frames directly after HELLO, which name the rooms of the dropped operations. */
export interface Notices {
  /** They cover the operations after this position. */
  after: number;
  count: number;
}

/** What a worker has sent for a socket whose session the cluster holds. */
export interface SessionReport {
  readonly claim: number;
  /** The position of the last `emit`. */
  last: number;
  /** The number of joins and leaves. */
  changes: number;
}

export interface Publication {
  number: number;
  /** The recipients: exactly one room. With `isForReplay` there may be none, which stands for the whole namespace. */
  target: Target;
  packet: Packet;
  isForReplay: boolean;
}

/** A summary of what the application's guards (middleware, `allowRequest`) have added to a handshake's request. */
export interface Findings {
  digest: string;
  /** A digest for each property of the request. */
  properties?: Record<string, string> | undefined;
  guarded: boolean;
  once: boolean;
}

export type Headers = [string, string][];

const w = new Writer();

/** Writes a target's `except` list, and the flags that follow it in every frame. */
function excepting(writer: Writer, { except, types }: Target, flags: number, hasTypeFlags = true): Writer {
  const flag = types && hasTypeFlags ? TYPE_FLAGS[types] : undefined;
  return writer.strings(types && !flag ? [...except, `\0types ${types}`] : except).u8(flags | (flag ?? 0));
}

function targeted(writer: Writer, target: Target, flags: number, hasTypeFlags = true): Writer {
  return excepting(writer.str(target.namespace).strings(target.rooms), target, flags, hasTypeFlags);
}

export const frames = {
  hello: (hello: Hello & LinkHistory) =>
    w
      .begin(65)
      .json({ ...hello, ...CONSTANT_KEYS })
      .finish(),
  accept: (conn: number, headers: Headers, findings?: Findings) =>
    w.begin(66).u64(conn).json({ headers, findings }).finish(),
  refuse: (conn: number, status: number, headers: Headers, body: string) =>
    w.begin(67).u64(conn).json({ status, headers, body }).finish(),
  write: (conn: number, flags: number, packet: Packet) => w.begin(68).u64(conn).u8(flags).packet(packet).finish(),
  admit: (conn: number, namespace: string, flags: number, rooms: readonly string[], packet: Packet) =>
    w.begin(69).u64(conn).str(namespace).u8(flags).strings(rooms).packet(packet).finish(),
  join: (conn: number, namespace: string, rooms: readonly string[]) =>
    w.begin(70).u64(conn).str(namespace).strings(rooms).finish(),
  leave: (conn: number, namespace: string, rooms: readonly string[]) =>
    w.begin(71).u64(conn).str(namespace).strings(rooms).finish(),
  close: (conn: number) => w.begin(72).u64(conn).finish(),
  broadcast: (target: Target, flags: number, packet: Packet) =>
    targeted(w.begin(73), target, flags).u64(NO_SEQ).packet(packet).finish(),
  broadcastAck: (request: number, timeout: number, target: Target, flags: number, packet: Packet) =>
    targeted(w.begin(74).u32(request).u32(timeout), target, flags).packet(packet).finish(),
  bulkJoin: (target: Target, flags: number, rooms: readonly string[]) =>
    targeted(w.begin(75), target, flags).strings(rooms).finish(),
  bulkLeave: (target: Target, flags: number, rooms: readonly string[]) =>
    targeted(w.begin(76), target, flags).strings(rooms).finish(),
  bulkDisconnect: (target: Target, close: boolean) => targeted(w.begin(77), target, Number(close), false).finish(),
  publish(request: number, flags: number, { number, target, packet, isForReplay }: Publication) {
    const [room = ""] = target.rooms;
    w.begin(78).u32(request).u64(number).str(target.namespace).str(room);
    return excepting(w, target, isForReplay ? flags | FOR_REPLAY : flags).u64(NO_SEQ).packet(packet).finish();
  },
  joinHistory: (request: number, conn: number, namespace: string, room: string, range: object) =>
    w.begin(79).u32(request).u64(conn).str(namespace).str(room).json(range).finish(),
  retain: (target: Target, isValue: boolean, packet: Packet) =>
    targeted(w.begin(125), target, isValue ? FOR_REPLAY : 0)
      .packet(packet)
      .finish(),
  /**
   * Announces a join for which the node replays the room's stored events, once the worker reports (SETTLED) that the
   * joining handler has finished. `ageMs` is how long that handler had run before the join. If it is above 0, the frame
   * is `AWAIT_REPLAY_SINCE` instead of `AWAIT_REPLAY`.
   */
  awaitReplay(conn: number, namespace: string, room: string, ageMs = 0) {
    w.begin(ageMs > 0 ? 126 : 122);
    w.u64(conn).str(namespace).str(room).u32(0);
    return (ageMs > 0 ? w.u32(ageMs) : w).finish();
  },
  seen: (conn: number) => w.begin(124).u64(conn).finish(),
  settled: (conn: number) => w.begin(123).u64(conn).finish(),
  read: (request: number, namespace: string, room: string, range: object) =>
    w.begin(80).u32(request).str(namespace).str(room).json(range).finish(),
  /** `REPLACE`, or without a packet `REMOVE`. */
  edit(request: number, namespace: string, room: string, epoch: string, offset: number, packet?: Packet) {
    w.begin(packet ? 121 : 120);
    w.u32(request).str(namespace).str(room).str(epoch).u64(offset);
    return (packet ? w.packet(packet) : w).finish();
  },
  relay: (receiver: string, message: Packet) => w.begin(81).str(receiver).nestedPacket(message).finish(),
  relayToRedis: (namespace: string, args: unknown[]) => w.begin(81).str(`redis:${namespace}`).json(args).finish(),
  sync: (request: number) => w.begin(82).u32(request).finish(),
  syncConnection: (request: number, conn: number) => w.begin(106).u32(request).u64(conn).finish(),
  credit: (bytes: number) => w.begin(84).u32(bytes).finish(),
  stop: (window: number) => w.begin(85).u32(window).finish(),
  ping: () => w.begin(86).finish(),
  save: (conn: number, namespace: string, state: Buffer) => w.begin(87).u64(conn).str(namespace).bytes(state).finish(),
  departed: (conn: number) => w.begin(128).u64(conn).finish(),
  released: (conn: number, kept: boolean) => w.begin(88).u64(conn).u8(Number(kept)).finish(),
  resumed: (conn: number, namespace: string) => w.begin(89).u64(conn).str(namespace).finish(),
  ready: () => w.begin(90).finish(),
  /**
   * Lists the bulk joins, leaves and disconnects that a node must apply before the next frames. The leading pair of
   * zeros distinguishes this from an AFTER frame that a node has added.
   */
  after: (removals: readonly Removal[]) => {
    w.begin(AFTER).u32(removals.length + 1);
    w.u64(0).u64(0);
    for (const { sender, position } of removals) w.sender(sender).u64(position);
    return w.finish();
  },
  /** POSITION and the frame that it numbers, as one buffer. */
  at: (position: number, frame: Buffer) => w.begin(91).u64(position).finishBefore(frame),
  emit: (conn: number, id: string, previous: number, packet: Packet) =>
    w.begin(92).u64(conn).str(id).u64(previous).packet(packet).finish(),
  park: (namespace: string, id: string, { claim, last, changes }: SessionReport, state: Buffer) =>
    w
      .begin(93)
      .str(namespace)
      .str(id)
      .u64(claim)
      .u64(last)
      .u32(changes >>> 0)
      .bytes(state)
      .finish(),
  /** Without `state`, the node keeps the previous one. */
  report(session: SessionReport & { id: string }, serial: number, kind: keyof typeof REPORT_FLAGS, state?: string) {
    const { id, claim, last, changes } = session;
    const flags = REPORT_FLAGS[kind] | (state === undefined ? 0 : WITH_STATE);
    w.begin(113).str(id).u64(serial).u8(flags).u64(claim).u64(last).u32(changes);
    return w.str(state ?? "").finish();
  },
  /** It names no socket, and only takes up a position. */
  emptyPark: (): Buffer => frames.park("/", "", { claim: 0, last: 0, changes: 0 }, Buffer.alloc(0)),
  profile: (profile: Profile) => w.begin(111).json(profile).finish(),
  timings: (report: object) => w.begin(107).json(report).finish(),
  dial: (link: number, node: number, bufferMax: number) => w.begin(114).u32(link).u32(node).u64(bufferMax).finish(),
  toOne: (link: number, flags: number, run: Buffer) => w.begin(115).u32(link).u8(flags).bytes(run).finish(),
  toAll: (flags: number, run: Buffer) => w.begin(116).u8(flags).bytes(run).finish(),
  hangUp: (link: number, abort: boolean) => w.begin(117).u32(link).u8(Number(abort)).finish(),
  drain: (conn: number) => w.begin(112).u64(conn).finish(),
  evicted: (number: number) => w.begin(94).u32(number).finish(),
  tried: (conn: number, namespace: string, accepted: boolean) =>
    w.begin(95).u64(conn).str(namespace).u8(Number(accepted)).finish(),
  claimed: (conn: number, key: string, granted: boolean) => w.begin(96).u64(conn).str(key).u8(Number(granted)).finish(),
  contested: (number: number) => w.begin(127).u32(number).finish(),
  kept: (number: number) => w.begin(98).u32(number).finish(),
  vacated: (number: number, highest: number) => w.begin(97).u32(number).u64(highest).finish(),
  identify: (conn: number, namespace: string, user: string, info: string) =>
    w.begin(99).u64(conn).str(namespace).str(user).str(info).finish(),
  verified: (conn: number, namespace: string, id: string, user: string) =>
    w.begin(100).u64(conn).str(namespace).str(id).str(user).finish(),
  decline: (conn: number, namespace: string) => w.begin(101).u64(conn).str(namespace).finish(),
  count: (request: number, fields: object) => w.begin(102).u32(request).json(fields).finish(),
  list: (request: number, fields: object) => w.begin(103).u32(request).json(fields).finish(),
  handled: (request: number, event: number, user: string, succeeded: boolean) =>
    w.begin(104).u32(request).u64(event).str(user).u8(Number(succeeded)).finish(),
};

/** Turns each POSITION in a run of results of `frames.at` into RESENT, in place. */
export function markResent(run: Buffer): Buffer {
  for (let at = 0; at < run.length; at += 4 + run.readUInt32BE(at)) if (run[at + 4] === 91) run[at + 4] = 105;
  return run;
}

/** Clamps a duration to what a `u32` field and `setTimeout` accept. */
export function milliseconds(value: number): number {
  return Math.min(Math.max(Math.ceil(value) || 0, 0), 2 ** 31 - 1);
}
