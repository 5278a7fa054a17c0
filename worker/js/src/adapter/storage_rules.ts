// Which broadcasts the nodes store. Their settings differ during a rolling deploy.
//
// A room has a history if any node gives it one, because the new code may already use it. An event is replayed only if
// all nodes name it, because the clients of another node would not be recognized when they reconnect. A retained
// event takes the same path, and the node stores it apart.

import type { NodeSettings } from "../wire/inbound.js";
import type { Target } from "../wire/outbound.js";
import { matches } from "./rooms.js";

/** The shape of a socket id. The node verifies that it is one. */
const SOCKET_ID = /^[\w-]{20}$/;

export class StorageRules {
  readonly #byNode = new Map<string, Pick<NodeSettings, "history" | "replay">>();
  #history: readonly string[] = [];
  #events = new Set<string>();
  /** The `replay.rooms` of each node that has any. */
  #replayRooms: readonly string[][] = [];

  /** The patterns of `workers.history`. */
  get history(): readonly string[] {
    return this.#history;
  }

  get hasReplay(): boolean {
    return this.#events.size > 0;
  }

  set(node: string, settings: Pick<NodeSettings, "history" | "replay">): void {
    this.#byNode.set(node, settings);
    this.#combine();
  }

  /** Forgets the nodes that have left the cluster. Without any, the last rules apply to the events that wait. */
  retain(isPresent: (node: string) => boolean): void {
    if (![...this.#byNode.keys()].some(isPresent)) return;
    for (const node of this.#byNode.keys()) if (!isPresent(node)) this.#byNode.delete(node);
    this.#combine();
  }

  hasHistory(room: string): boolean {
    return this.#history.some((pattern) => matches(pattern, room));
  }

  /** Whether a room has a replay or, without a room, the namespace. */
  replays(room: string | undefined): boolean {
    if (!this.hasReplay || room === "") return false;
    if (room === undefined) return this.#replayRooms.length === 0;
    return !this.hasHistory(room) && this.#replayRooms.every((patterns) => patterns.some((it) => matches(it, room)));
  }

  isForReplay(event: unknown, { rooms, except }: Target): boolean {
    const isNamed = this.hasReplay && this.#events.has(typeof event === "number" ? String(event) : (event as string));
    if (!isNamed || rooms.length > 1 || except.length > 1) return false;
    return except.every((it) => SOCKET_ID.test(it)) && this.replays(rooms[0]);
  }

  #combine(): void {
    const all = [...this.#byNode.values()];
    this.#history = [...new Set(all.flatMap(({ history }) => history))];
    const shared = (list: "events" | "retain") =>
      all[0]?.replay[list].filter((event) => all.every(({ replay }) => replay[list].includes(event))) ?? [];
    this.#events = new Set([...shared("events"), ...shared("retain")]);
    this.#replayRooms = all.map(({ replay }) => replay.rooms).filter((patterns) => patterns.length > 0);
  }
}
