// Reads counts and pages of users through the HTTP API.
//
// A node that has just fallen silent looks like a slow one, so the next address gets the request too, and the first
// reply counts.

import { setMaxListeners } from "node:events";
import { messageOf, StarlingError } from "../errors.js";
import type { Selection } from "../presence/selection.js";
import { clearTimeout, setTimeout } from "../timers.js";
import { type Nodes, type Pool, replyTo } from "./nodes.js";

const DEADLINE_MS = 1950;
/** A node waits up to 1 s for its peers, so the third address can still reply in time. */
const HEDGE_MS = 400;
const RETRY_MS = 200;
/** Further queries wait for their turn, and their time starts then. */
const RUNNING_MAX = 32;
const NO_PRESENCE = "this is not the admin address of a node";

export class Queries {
  readonly #nodes: Nodes;
  readonly #pool: Pool;
  readonly #waiting: (() => void)[] = [];
  #running = 0;
  /** The address that has replied last. */
  #preferred: string | undefined;

  constructor(nodes: Nodes) {
    this.#nodes = nodes;
    this.#pool = nodes.createPool();
  }

  async run({ namespace, room, limit, after }: Selection): Promise<object> {
    const fields = Object.entries({ namespace, room, limit, cursor: after }).filter(([, value]) => value !== undefined);
    const query = fields.map(([name, value]) => `${name}=${encodeURIComponent(value!)}`).join("&");
    if (this.#running < RUNNING_MAX) this.#running++;
    else await new Promise<void>((start) => this.#waiting.push(start));
    try {
      return await this.#get(`/api/${limit === undefined ? "count" : "users"}?${query}`);
    } finally {
      const next = this.#waiting.shift();
      if (next) next();
      else this.#running--;
    }
  }

  close(): void {
    this.#pool.destroy();
  }

  #get(path: string): Promise<object> {
    const origins = [...new Set([this.#preferred ?? [], this.#nodes.origins].flat())];
    const [causes, ended] = [new Map<string, string>(), new AbortController()];
    setMaxListeners(0, ended.signal);
    let attempts = 0;
    let next: NodeJS.Timeout | undefined, deadline: NodeJS.Timeout | undefined;
    return new Promise<object>((resolve, reject) => {
      const fail = (code: StarlingError["code"]) =>
        reject(new StarlingError(code, `cannot read the presence: ${[...causes.values()].join("; ")}`));
      const schedule = (ms: number) => {
        clearTimeout(next);
        if (!ended.signal.aborted) next = setTimeout(() => void attempt(), ms);
      };
      const attempt = async () => {
        const [origin, round] = [origins[attempts % origins.length]!, Math.floor(attempts++ / origins.length)];
        if (!causes.has(origin)) causes.set(origin, `${origin}: no response in time`);
        schedule(HEDGE_MS);
        try {
          const request = this.#nodes.request(origin + path, round, this.#pool, { signal: ended.signal });
          const { status, ...body } = await replyTo<{ complete?: boolean }>(request.end());
          if (status === 200 && body.complete !== undefined) {
            this.#preferred = origin;
            return resolve(body);
          }
          causes.set(origin, `${origin} replied ${status}: ${(status !== 404 && body.message) || NO_PRESENCE}`);
          if (this.#nodes.isFinal(origin, status)) return fail("request_failed");
        } catch (error) {
          if (error instanceof StarlingError && this.#nodes.seeds.includes(origin)) return reject(error);
          causes.set(origin, `${origin}: ${messageOf(error)}`);
        }
        schedule(attempts < origins.length ? 0 : RETRY_MS);
      };
      deadline = setTimeout(() => fail("node_unreachable"), DEADLINE_MS);
      void attempt();
    }).finally(() => {
      clearTimeout(next);
      clearTimeout(deadline);
      ended.abort();
    });
  }
}
