// Chooses the links for the messages to each other worker, and resends a message whose links have all failed.
//
// A message travels only through the node that started the receiver if that is possible, because the two fail together.
// Otherwise a copy travels through each of two nodes.
//
// Invariant: a message is resent with its serial number, by which the receiver drops copies.

import { frames } from "../wire/outbound.js";
import { type Packet, withId } from "../wire/packet.js";
import type { Cluster } from "./cluster.js";
import type { Link } from "./link.js";
import { onTick, tickCount } from "./ticks.js";

const KEPT_BYTES_MAX = 8 * 1024 * 1024;
/** The memory of a kept message without its frame. */
const OVERHEAD_BYTES = 256;

interface Route {
  /** Empty while no node reaches the worker. */
  links: Link[];
  serial: number;
}

interface Kept {
  readonly route: Route;
  readonly frame: Buffer;
  readonly tick: number;
  /** Those that have taken the frame, and have reached the worker ever since. */
  links: Link[];
}

export class Routes {
  readonly #id: string;
  readonly #cluster: Cluster;
  readonly #routes = new Map<string, Route>();
  /** The recent messages, oldest first. */
  readonly #kept: Kept[] = [];
  #keptBytes = 0;
  #stopTicks: (() => void) | undefined;
  /** Above every serial that was used, so a peer that returns never sees one again. */
  #sent = 0;

  constructor(id: string, cluster: Cluster) {
    this.#id = id;
    this.#cluster = cluster;
  }

  /** The workers that have a link on their route. */
  get peers(): string[] {
    return [...this.#routes].flatMap(([worker, { links }]) => (links.length > 0 ? [worker] : []));
  }

  /** Whether a node that responds reaches the peer. */
  reaches(worker: string): boolean {
    return this.#routes.get(worker)?.links.some((link) => link.responsive) ?? false;
  }

  /** Updates the routes. */
  refresh(absent: ReadonlySet<string>): void {
    const { workers, preferred } = this.#cluster;
    for (const worker of workers) {
      if (worker === this.#id || this.#routes.has(worker)) continue;
      this.#routes.set(worker, { links: [], serial: this.#sent });
    }
    let hasChanged = false;
    for (const [worker, route] of this.#routes) {
      const usable = preferred.filter((link) => this.#cluster.reaches(link, worker));
      const own = usable.find((link) => this.#cluster.supervises(link, worker));
      const ranked = new Set([...route.links.filter((link) => usable.includes(link)), ...usable]);
      const links = own ? [own] : [...ranked].slice(0, 2);
      hasChanged ||= links.length !== route.links.length || links.some((link) => !route.links.includes(link));
      route.links = links;
      const isNeeded = usable.length > 0 || absent.has(worker) || this.#kept.some((kept) => kept.route === route);
      if (!isNeeded) this.#routes.delete(worker);
    }
    if (hasChanged) this.#resend();
  }

  send(worker: string, message: Packet): void {
    const route = this.#routes.get(worker);
    if (!route) return;
    const frame = frames.relay(worker, withId(message, route.serial + 1));
    route.serial++;
    this.#sent++;
    this.#cluster.stamp();
    for (const link of route.links) link.send(frame);
    this.#keep(route, frame);
  }

  /** Sends a message that may arrive twice. A request can arrive before any node has listed its sender. */
  reply(worker: string, message: Packet): void {
    this.send(worker, message);
    if (!this.#routes.get(worker)?.links.length) this.#cluster.sendToAll(frames.relay(worker, message));
  }

  #resend(): void {
    for (const kept of this.#kept) {
      kept.links = kept.links.filter((link) => kept.route.links.includes(link));
      if (kept.links.length > 0) continue;
      kept.links = kept.route.links;
      for (const link of kept.links) link.send(kept.frame);
    }
  }

  #keep(route: Route, frame: Buffer): void {
    if (frame.length > KEPT_BYTES_MAX / 2) return;
    // The frame itself would keep the slab of all other output alive.
    this.#kept.push({ route, frame: Buffer.from(frame), tick: tickCount(), links: route.links });
    this.#keptBytes += frame.length + OVERHEAD_BYTES;
    this.#stopTicks ??= onTick(() => this.#expire(KEPT_BYTES_MAX));
    if (this.#keptBytes > KEPT_BYTES_MAX) this.#expire(0.75 * KEPT_BYTES_MAX);
  }

  #expire(bytesMax: number): void {
    let count = 0;
    for (let oldest; (oldest = this.#kept[count]); count++) {
      if (this.#keptBytes <= bytesMax && tickCount() - oldest.tick < this.#cluster.absences.patience) break;
      this.#keptBytes -= oldest.frame.length + OVERHEAD_BYTES;
    }
    this.#kept.splice(0, count);
    if (this.#kept.length > 0) return;
    this.#stopTicks?.();
    this.#stopTicks = undefined;
  }
}
