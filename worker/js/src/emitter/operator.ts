// Selects the sockets for an emitter's operation.

import { PacketType } from "socket.io-parser";
import { StarlingError } from "../errors.js";
import { parserWithDates } from "../wire/dates.js";
import { frames, type Target, VOLATILE } from "../wire/outbound.js";
import { encodePacket } from "../wire/packet.js";
import { isProcessOnly, namesOf } from "../wire/room_names.js";
import { targetOf } from "../wire/room_types.js";
import type { Queue } from "./queue.js";

type Rooms = string | number | readonly (string | number)[];
export type EventMap<Events> = { [Name in keyof Events]: (...args: never[]) => unknown };
export type DefaultEvents = Record<string | number, (...args: unknown[]) => void>;

const RESERVED: unknown[] = [
  "connect",
  "connect_error",
  "disconnect",
  "disconnecting",
  "newListener",
  "removeListener",
];

/** Encodes dates so that a MessagePack client receives a `Date` and not a string, as it does from the Redis emitter. */
const encoder = new (parserWithDates("notepack").Encoder)();

interface Selection {
  namespace: string;
  rooms: ReadonlySet<unknown>;
  except: ReadonlySet<unknown>;
}

const listOf = (rooms: Rooms): unknown[] => [rooms].flat();

export function refuseCallback(args: unknown[]): void {
  if (typeof args.at(-1) !== "function") return;
  throw new StarlingError("unsupported", "Acknowledgements are not supported by an emitter: emit from a worker");
}

export class BroadcastOperator<Events extends EventMap<Events> = DefaultEvents> {
  readonly #queue: Queue;
  readonly #selection: Selection;
  readonly #flags: number;

  constructor(queue: Queue, selection: Selection, flags: number) {
    this.#queue = queue;
    this.#selection = selection;
    this.#flags = flags;
  }

  to(rooms: Rooms): BroadcastOperator<Events> {
    return this.#with({ rooms: new Set([...this.#selection.rooms, ...listOf(rooms)]) });
  }

  in(rooms: Rooms): BroadcastOperator<Events> {
    return this.to(rooms);
  }

  except(rooms: Rooms): BroadcastOperator<Events> {
    return this.#with({ except: new Set([...this.#selection.except, ...listOf(rooms)]) });
  }

  /** The event is not stored, and is dropped for a client that is behind. */
  get volatile(): BroadcastOperator<Events> {
    return this.#with({}, VOLATILE);
  }

  /** Has no effect: the nodes' `[compression]` applies. */
  compress(compress: boolean): BroadcastOperator<Events>;
  compress(): BroadcastOperator<Events> {
    return this;
  }

  emit<Name extends keyof Events>(event: Name, ...args: Parameters<Events[Name]>): true {
    if (RESERVED.includes(event)) throw new Error(`"${String(event)}" is a reserved event name`);
    // A client closes its connection when it receives any other name.
    if (typeof event !== "string" && typeof event !== "number") {
      throw new StarlingError("invalid_argument", "an event's name must be a string or a number");
    }
    refuseCallback(args);
    const target = this.#target();
    const packet = encodePacket({ type: PacketType.EVENT, nsp: target.namespace, data: [event, ...args] }, encoder);
    if (!isProcessOnly(target.rooms)) this.#queue.push(frames.broadcast(target, this.#flags, packet));
    return true;
  }

  socketsJoin(rooms: Rooms): void {
    this.#queue.push(frames.bulkJoin(this.#target(listOf(rooms)), 0, namesOf(listOf(rooms))));
  }

  socketsLeave(rooms: Rooms): void {
    this.#queue.push(frames.bulkLeave(this.#target(listOf(rooms)), 0, namesOf(listOf(rooms))));
  }

  disconnectSockets(close = false): void {
    this.#queue.push(frames.bulkDisconnect(this.#target(), close));
  }

  #target(changed?: unknown[]): Target {
    return targetOf(this.#selection.namespace, this.#selection, changed);
  }

  #with(change: Partial<Selection>, flags = this.#flags): BroadcastOperator<Events> {
    return new BroadcastOperator(this.#queue, { ...this.#selection, ...change }, flags);
  }
}
