// What a worker does in addition while the nodes' bridge connects it to servers with the Redis adapter.
// The nodes pass broadcasts and bulk operations to those servers by themselves.

import { type Report, StarlingError } from "../errors.js";
import type { Cluster } from "../link/cluster.js";
import { frames } from "../wire/outbound.js";

export class Migration {
  /** Whether the bridge writes to Redis. */
  active = false;
  readonly #cluster: Cluster;
  readonly #report: Report;
  readonly #reported = new Set<string>();

  constructor(cluster: Cluster, report: Report) {
    this.#cluster = cluster;
    this.#report = report;
  }

  serverSideEmit(namespace: string, args: unknown[]): void {
    if (this.active) this.#cluster.preferred[0]?.send(frames.relayToRedis(namespace, args));
  }

  /** Warns once about a call whose result lacks the responses of those servers. */
  noteRequest(call: string): void {
    if (!this.active || this.#reported.has(call)) return;
    this.#reported.add(call);
    const remedy = 'call it on one of them, or set bridge.redis.mode to "in" if none is left';
    this.#report(new StarlingError("unsupported", `${call} gets no response from servers on Redis: ${remedy}`));
  }
}
