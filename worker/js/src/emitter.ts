// Emits from a process that serves no clients, with the methods of `@socket.io/redis-emitter`.

import { frames } from "./wire/outbound.js";
import { BroadcastOperator, type DefaultEvents, type EventMap, refuseCallback } from "./emitter/operator.js";
import { type EmitterOptions, Queue } from "./emitter/queue.js";
import { selectPage, selectSockets } from "./presence/selection.js";
import type { Count, CountOptions, PresenceOptions, PresencePage } from "./presence/types.js";
import { encodeValue } from "./wire/packet.js";

export { type ErrorCode, StarlingError } from "./errors.js";
export type { PresentUser } from "./presence/types.js";
export type { BroadcastOperator, Count, CountOptions, EmitterOptions, PresenceOptions, PresencePage };

const RESERVED_SERVER_EVENTS: unknown[] = ["connect", "connection", "new_namespace"];

/** Its operations take effect for each client in the order of the calls. The process runs until they are sent. */
export class Emitter<Events extends EventMap<Events> = DefaultEvents> extends BroadcastOperator<Events> {
  readonly nsp: string;
  readonly #queue: Queue;

  constructor(options: EmitterOptions | Queue = {}, namespace = "/") {
    const queue = options instanceof Queue ? options : new Queue(options);
    const nsp = namespace.startsWith("/") ? namespace : `/${namespace}`;
    super(queue, { namespace: nsp, rooms: new Set(), except: new Set() }, 0);
    this.nsp = nsp;
    this.#queue = queue;
  }

  /** An emitter for another namespace, which shares this one's order and connection. */
  of(namespace: string): Emitter<Events> {
    return new Emitter(this.#queue, namespace);
  }

  /** Emits an event on this namespace in every worker. */
  serverSideEmit(...args: unknown[]): void {
    if (RESERVED_SERVER_EVENTS.includes(args[0])) throw new Error(`"${String(args[0])}" is a reserved event name`);
    refuseCallback(args);
    this.#queue.push(frames.relay("", encodeValue({ type: "serverSideEmit", body: { namespace: this.nsp, args } })));
    this.#queue.push(frames.relayToRedis(this.nsp, args));
  }

  /** As a worker's `count`, after the earlier operations. */
  async count(room?: string | number, options?: CountOptions): Promise<Count> {
    return (await this.#queue.query(selectSockets(room, options, this.nsp))) as Count;
  }

  /** As a worker's `presence`, after the earlier operations. */
  async presence<Info = unknown>(room?: string | number, options?: PresenceOptions): Promise<PresencePage<Info>> {
    return (await this.#queue.query(selectPage(room, options, this.nsp))) as PresencePage<Info>;
  }

  /** Resolves when the nodes that keep up have the earlier operations. Rejects if one has failed since the last call. */
  flush(): Promise<void> {
    return this.#queue.flush();
  }

  /** Flushes, and closes the connection. Later operations throw. */
  close(): Promise<void> {
    return this.#queue.close();
  }
}
