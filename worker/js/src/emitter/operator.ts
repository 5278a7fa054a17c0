// Selects the sockets for an emitter's operation.

import { PacketType } from "socket.io-parser";
import { StarlingError } from "../errors.js";
import { frames, type Target, VOLATILE } from "../wire/outbound.js";
import { encodePacket } from "../wire/packet.js";
import { isProcessOnly, nameOf } from "../wire/room_names.js";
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

function namesOf(rooms: Rooms, known: readonly string[] = []): string[] {
  return [...new Set([...known, ...[rooms].flat().map(nameOf)])];
}

export function refuseCallback(args: unknown[]): void {
  if (typeof args.at(-1) !== "function") return;
  throw new StarlingError("unsupported", "Acknowledgements are not supported by an emitter: emit from a worker");
}

export class BroadcastOperator<Events extends EventMap<Events> = DefaultEvents> {
  readonly #queue: Queue;
  readonly #target: Target;
  readonly #flags: number;

  constructor(queue: Queue, target: Target, flags: number) {
    this.#queue = queue;
    this.#target = target;
    this.#flags = flags;
  }

  to(rooms: Rooms): BroadcastOperator<Events> {
    return this.#with({ rooms: namesOf(rooms, this.#target.rooms) });
  }

  in(rooms: Rooms): BroadcastOperator<Events> {
    return this.to(rooms);
  }

  except(rooms: Rooms): BroadcastOperator<Events> {
    return this.#with({ except: namesOf(rooms, this.#target.except) });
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
    const packet = encodePacket({ type: PacketType.EVENT, nsp: this.#target.namespace, data: [event, ...args] });
    if (!isProcessOnly(this.#target.rooms)) this.#queue.push(frames.broadcast(this.#target, this.#flags, packet));
    return true;
  }

  socketsJoin(rooms: Rooms): void {
    this.#queue.push(frames.bulkJoin(this.#target, 0, namesOf(rooms)));
  }

  socketsLeave(rooms: Rooms): void {
    this.#queue.push(frames.bulkLeave(this.#target, 0, namesOf(rooms)));
  }

  disconnectSockets(close = false): void {
    this.#queue.push(frames.bulkDisconnect(this.#target, close));
  }

  #with(change: Partial<Target>, flags = this.#flags): BroadcastOperator<Events> {
    return new BroadcastOperator(this.#queue, { ...this.#target, ...change }, flags);
  }
}
