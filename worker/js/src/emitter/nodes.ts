// The addresses at which an emitter reaches the nodes, and its HTTP requests to them.

import * as http from "node:http";
import * as https from "node:https";
import { text } from "node:stream/consumers";
import { credentialsOf, everyAddress, originOf, originOfUrl, type Seeds, seedsOf } from "../link/address.js";
import { explainTls, tlsFor } from "../link/tls.js";
import { isWorkerPort, WorkerPortAgent } from "../link/worker_port.js";
import type { StarlingOptions } from "../types.js";
import type { Member } from "../wire/inbound.js";

export type NodeOptions = Pick<StarlingOptions, "url" | "key" | "tls">;

/** The fields of a JSON response. `message` is that of an error. */
export type Reply<Fields> = Partial<Fields> & { status: number; message?: string };

/** Open connections. An emitter in an instance uses its own node's admin port, and the others' worker ports. */
export interface Pool {
  admin: http.Agent;
  workerPort: WorkerPortAgent;
  destroy(): void;
}

export class Nodes {
  readonly #seeds: Seeds;
  readonly #tls: NodeOptions["tls"];
  readonly #credentials: Record<string, string>;
  #origins: string[];

  constructor(options: NodeOptions) {
    this.#seeds = seedsOf(options);
    this.#tls = options.tls;
    this.#credentials = credentialsOf(options.key, this.#seeds);
    this.#origins = [...new Set(this.seeds)];
  }

  /** The configured addresses. */
  get seeds(): string[] {
    return this.#seeds.map(originOfUrl);
  }

  /** All known addresses. The first one is in use. */
  get origins(): readonly string[] {
    return this.#origins;
  }

  /** Notes the other nodes that the one at `origin` has listed. */
  learn(origin: string, members: Member[]): void {
    const others = members.map((member) => originOfUrl(new URL(originOf(member, this.#seeds))));
    this.#origins = [...new Set([origin, ...this.seeds, ...others])];
  }

  /** Moves on to the next address. */
  rotate(): void {
    this.#origins.push(this.#origins.shift()!);
  }

  /** Whether no node would accept the request. An address that a node has listed may lead somewhere else from here. */
  isFinal(origin: string, status: number): boolean {
    return this.seeds.includes(origin) ? status < 500 && status !== 429 : status === 413;
  }

  createPool(): Pool {
    const admin = new (this.#seeds[0].protocol === "https:" ? https : http).Agent({ keepAlive: true });
    const workerPort = new WorkerPortAgent(this.#credentials, { keepAlive: true });
    return { admin, workerPort, destroy: () => [admin, workerPort].forEach((agent) => agent.destroy()) };
  }

  /** Each `round` begins with another address of the URL's name. */
  request(url: string, round: number, pool: Pool, options: http.RequestOptions): http.ClientRequest {
    const common = { ...everyAddress(round), ...options, headers: { ...this.#credentials, ...options.headers } };
    if (isWorkerPort(url)) return pool.workerPort.request(url, common);
    return (url.startsWith("https:") ? https : http).request(url, {
      ...tlsFor(url, this.#seeds, this.#tls),
      ...common,
      agent: pool.admin,
    });
  }
}

export async function replyTo<Fields>(request: http.ClientRequest): Promise<Reply<Fields>> {
  const response = await new Promise<http.IncomingMessage>((resolve, reject) => {
    request.on("response", resolve).on("error", (error) => reject(explainTls(error, request.socket)));
  });
  const [status, body] = [response.statusCode ?? 0, await text(response)];
  if (!request.writableEnded) request.destroy();
  try {
    return { ...(JSON.parse(body) as Partial<Fields>), status };
  } catch {
    return { status } as Reply<Fields>;
  }
}
