// Posts a batch to a node, and again to any node until one confirms it. The nodes recognize a repeat by its number.

import { randomBytes } from "node:crypto";
import { messageOf, StarlingError } from "../errors.js";
import { reset } from "../link/worker_port.js";
import { performance, sleep } from "../timers.js";
import type { Member } from "../wire/inbound.js";
import { type Nodes, type Pool, type Reply, replyTo } from "./nodes.js";

const CONNECT_MS = 2000;
/** Longer than a node waits for a silent peer and for a room's owner together. */
const RESPONSE_MS = 8000;
/** The first attempt ends sooner if there is another address, because the node's machine may have failed. */
const FIRST_RESPONSE_MS = 3000;
const BACKOFF_MS = { first: 25, max: 1000 };
/** A node may refuse a larger body before it is sent. */
const LARGE_BYTES = 8 * 1024 * 1024;

interface Confirmation {
  problems: string[];
  nodes: Member[];
}

export class Sender {
  readonly #id = randomBytes(8).readBigUInt64BE();
  readonly #nodes: Nodes;
  readonly #timeout: number;
  readonly #pool: Pool;
  #number = 0;

  constructor(nodes: Nodes, timeout: number) {
    this.#nodes = nodes;
    this.#timeout = timeout;
    this.#pool = nodes.createPool();
  }

  /** Resolves to the failure, if there is one. */
  async send(batch: Buffer): Promise<StarlingError | undefined> {
    const path = `/api/workers/emit?emitter=${this.#id}&batch=${++this.#number}`;
    const causes = new Map<string, string>();
    const { seeds } = this.#nodes;
    let deadline: number | undefined;
    for (let attempt = 0; ; attempt++) {
      const { origins } = this.#nodes;
      const [origin, round] = [origins[0]!, Math.floor(attempt / origins.length)];
      try {
        const url = `${origin}${path}&retry=${attempt > 0}`;
        const limit = attempt === 0 && origins.length > 1 ? FIRST_RESPONSE_MS : RESPONSE_MS;
        const { status, problems, nodes, message } = await this.#post(url, batch, round, limit);
        if (status === 200 && problems) {
          if (nodes) this.#nodes.learn(origin, nodes);
          return problems.length > 0 ? new StarlingError("publish_failed", problems.join("; ")) : undefined;
        }
        const reason = (status !== 404 && message) || "this is not the admin address of a node that serves emitters";
        causes.set(origin, `${origin} replied ${status}: ${reason}`);
        if (this.#nodes.isFinal(origin, status)) return new StarlingError("request_failed", causes.get(origin)!);
      } catch (error) {
        if (error instanceof StarlingError && seeds.includes(origin)) return error;
        causes.set(origin, `${origin}: ${messageOf(error)}`);
      }
      this.#nodes.rotate();
      // The next attempt must not reuse the connection, because the name may have another address.
      this.#pool.destroy();
      deadline ??= performance.now() + this.#timeout;
      if (performance.now() >= deadline && attempt + 1 >= seeds.length) {
        return new StarlingError(
          "node_unreachable",
          `no node confirmed the events: ${[...causes.values()].join("; ")}`,
        );
      }
      await sleep(Math.min(BACKOFF_MS.first * 2 ** round, BACKOFF_MS.max));
    }
  }

  close(): void {
    this.#pool.destroy();
  }

  #post(url: string, batch: Buffer, round: number, limit: number): Promise<Reply<Confirmation>> {
    const isLarge = batch.length > LARGE_BYTES;
    const headers = { "content-length": batch.length, ...(isLarge && { expect: "100-continue" }) };
    const options = { method: "POST", headers, timeout: CONNECT_MS };
    const request = this.#nodes.request(url, round, this.#pool, options);
    request.setTimeout(limit, () => {
      // TCP would still deliver the batch when the machine returns, whose node may not know yet that it is a repeat.
      if (request.socket) reset(request.socket);
      request.destroy(new Error("no response in time"));
    });
    if (isLarge) request.on("continue", () => request.end(batch));
    else request.end(batch);
    return replyTo(request);
  }
}
