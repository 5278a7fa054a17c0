// Decides which broadcasts the nodes store. The nodes' settings can differ during a rolling deploy.
//
// A room has a history if any node's settings give it one, because the new code may already use it. An event is stored
// for replay to joining sockets only if all nodes list its name, because a node that does not list it would not
// recognize its clients when they reconnect. The same rule applies to retained events, which nodes store separately.

import type { NodeSettings } from "../wire/inbound.js";
import type { Target } from "../wire/outbound.js";
import { matches } from "./rooms.js";

const nameOf = (event: unknown) => (typeof event === "number" ? String(event) : (event as string));

export class StorageRules {
  readonly #byNode = new Map<string, Pick<NodeSettings, "history" | "replay">>();
  #history: readonly string[] = [];
  #events = new Set<string>();
  /** The event names in `#events` that are in `replay.retain`: a room's latest such event is sent at every join. */
  #retained = new Set<string>();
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

  /** Whether a broadcast of this event to all members of the target is stored for replay. */
  isForReplay(event: unknown, { rooms }: Target): boolean {
    return this.hasReplay && this.#events.has(nameOf(event)) && rooms.length <= 1 && this.replays(rooms[0]);
  }

  retains(event: unknown): boolean {
    return this.#retained.size > 0 && this.#retained.has(nameOf(event));
  }

  #combine(): void {
    const all = [...this.#byNode.values()];
    this.#history = [...new Set(all.flatMap(({ history }) => history))];
    const shared = (list: "events" | "retain") =>
      all[0]?.replay[list].filter((event) => all.every(({ replay }) => replay[list].includes(event))) ?? [];
    this.#retained = new Set(shared("retain"));
    this.#events = new Set([...shared("events"), ...this.#retained]);
    this.#replayRooms = all.map(({ replay }) => replay.rooms).filter((patterns) => patterns.length > 0);
  }
}
