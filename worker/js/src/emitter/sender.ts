// Posts a batch to a node, and again to any node until one confirms it. The nodes recognize a repeat by its number.

import { randomBytes } from "node:crypto";
import * as http from "node:http";
import * as https from "node:https";
import { text } from "node:stream/consumers";
import { messageOf, StarlingError } from "../errors.js";
import { credentialsOf, everyAddress, originOf, type Seeds, seedsOf } from "../link/address.js";
import { explainTls, tlsFor } from "../link/tls.js";
import { performance, sleep } from "../timers.js";
import type { StarlingOptions } from "../types.js";
import type { Member } from "../wire/inbound.js";

const TIMEOUT_MS = 30_000;
const CONNECT_MS = 2000;
/** Longer than a node waits for a silent peer and for a room's owner together. */
const RESPONSE_MS = 8000;
const BACKOFF_MS = { first: 25, max: 1000 };
/** A node may refuse a larger body before it is sent. */
const LARGE_BYTES = 8 * 1024 * 1024;

export interface SenderOptions extends Pick<StarlingOptions, "url" | "key" | "tls"> {
  /** How long an operation is retried while no node is reachable, in ms. Default: 30,000. */
  timeout?: number;
}

interface Reply {
  status: number;
  problems?: string[];
  nodes?: Member[];
  message?: string;
}

export class Sender {
  readonly #id = randomBytes(8).readBigUInt64BE();
  readonly #seeds: Seeds;
  readonly #tls: SenderOptions["tls"];
  readonly #headers: http.OutgoingHttpHeaders;
  readonly #timeout: number;
  readonly #agent: http.Agent;
  /** The first one is in use. */
  #origins: string[];
  #number = 0;

  constructor(options: SenderOptions) {
    const seeds = (this.#seeds = seedsOf(options));
    this.#tls = options.tls;
    this.#origins = [...new Set(seeds.map(({ origin }) => origin))];
    this.#headers = credentialsOf(options.key);
    this.#timeout = options.timeout ?? TIMEOUT_MS;
    this.#agent = new (seeds[0].protocol === "https:" ? https : http).Agent({ keepAlive: true });
  }

  /** Resolves to the failure, if there is one. */
  async send(batch: Buffer): Promise<StarlingError | undefined> {
    const path = `/api/workers/emit?emitter=${this.#id}&batch=${++this.#number}`;
    const causes = new Map<string, string>();
    const seeds = this.#seeds.map(({ origin }) => origin);
    let deadline: number | undefined;
    for (let attempt = 0; ; attempt++) {
      const [origin, round] = [this.#origins[0]!, Math.floor(attempt / this.#origins.length)];
      try {
        const url = `${origin}${path}&retry=${attempt > 0}`;
        const { status, problems, nodes, message } = await this.#post(url, batch, round);
        if (status === 200 && problems) {
          const others = nodes?.map((node) => new URL(originOf(node, this.#seeds)).origin);
          if (others) this.#origins = [...new Set([origin, ...seeds, ...others])];
          return problems.length > 0 ? new StarlingError("publish_failed", problems.join("; ")) : undefined;
        }
        const reason = (status !== 404 && message) || "this is not the admin address of a node that serves emitters";
        causes.set(origin, `${origin} replied ${status}: ${reason}`);
        // An address that a node has listed may lead somewhere else from here.
        const isFinal = seeds.includes(origin) ? status < 500 && status !== 429 : status === 413;
        if (isFinal) return new StarlingError("request_failed", causes.get(origin)!);
      } catch (error) {
        if (error instanceof StarlingError && seeds.includes(origin)) return error;
        causes.set(origin, `${origin}: ${messageOf(error)}`);
      }
      this.#origins.push(this.#origins.shift()!);
      // The next attempt must not reuse the connection, because the name may have another address.
      this.#agent.destroy();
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
    this.#agent.destroy();
  }

  async #post(url: string, batch: Buffer, round: number): Promise<Reply> {
    const isLarge = batch.length > LARGE_BYTES;
    const headers = { ...this.#headers, "content-length": batch.length, ...(isLarge && { expect: "100-continue" }) };
    const options = { method: "POST", headers, agent: this.#agent, timeout: CONNECT_MS };
    const request = (url.startsWith("https:") ? https : http).request(url, {
      ...tlsFor(url, this.#seeds, this.#tls),
      ...everyAddress(round),
      ...options,
    });
    request.setTimeout(RESPONSE_MS, () => request.destroy(new Error("no response in time")));
    if (isLarge) request.on("continue", () => request.end(batch));
    else request.end(batch);
    const response = await new Promise<http.IncomingMessage>((resolve, reject) => {
      request.on("response", resolve).on("error", (error) => reject(explainTls(error, request.socket)));
    });
    const [status, body] = [response.statusCode ?? 0, await text(response)];
    if (!request.writableEnded) request.destroy();
    try {
      return { ...(JSON.parse(body) as object), status };
    } catch {
      return { status };
    }
  }
}
