// nginx before a changing set of instances.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { freshFolder } from "../scratch.mjs";
import { until } from "../wait.mjs";

/**
 * @typedef {object} Balancing
 * @property {keyof ROUTING} [routing] By default `any`, or `user` while an upstream needs sticky sessions.
 * @property {number} [processes] The number of nginx processes. The descriptor limit caps the connections of each.
 * @property {boolean} [failover] Whether a request that one instance refuses goes to the next. Without it, the client sees each failure.
 * @property {string} [directives] Further directives for the requests to the instances.
 * @property {(servers: string, balancing: Balancing) => string} [http] Replaces the whole `http` block. It receives the instances' `server` lines.
 */

/** `any` is round robin. `user` hashes the query parameter of that name, and `address` the visitor's address. */
const ROUTING = { any: "", random: "random;", user: "hash $user consistent;", address: "hash $remote_addr;" };
const WAIT_MS = 60_000;

/** A reload closes idle connections, which could fail a visitor's request, so none is kept. @param {string} servers @param {Balancing} balancing */
const usualHttp = (servers, { routing, processes, failover = false, directives = "" }) => `
  keepalive_timeout 0;
  map $http_upgrade $connection_upgrade { default upgrade; "" close; }
  map $arg_user $user { default $arg_user; "" $request_id; }
  upstream instances { ${ROUTING[routing]} ${servers} }
  server {
    listen 80${processes > 1 ? " reuseport" : ""};
    location / {
      proxy_pass http://instances;
      proxy_next_upstream ${failover ? "error timeout" : "off"};
      proxy_http_version 1.1;
      proxy_set_header Host $host;
      proxy_set_header Upgrade $http_upgrade;
      proxy_set_header Connection $connection_upgrade;
      ${directives}
    }
  }`;

export class Balancer {
  /** @type {import("../machines.mjs").Program | undefined} */
  program;
  #folder = freshFolder();
  #lastChange = Promise.resolve();
  #configuration = "";
  #launch;
  #balancing;

  /** @param {(command: string[]) => import("../machines.mjs").Program} launch @param {Balancing} balancing */
  constructor(launch, balancing) {
    this.#launch = launch;
    this.#balancing = balancing;
  }

  /**
   * Resolves when new requests go only to these upstreams. Open connections stay.
   * @param {string[]} upstreams as `ADDRESS:PORT` @param {{ isCluster?: boolean }} [kind] A cluster needs no sticky sessions.
   */
  route(upstreams, { isCluster = false } = {}) {
    const balancing = { routing: isCluster ? "any" : "user", processes: 1, ...this.#balancing };
    this.#lastChange = this.#lastChange.then(() => this.#apply(this.#configurationFor(upstreams, balancing)));
    return this.#lastChange;
  }

  /** @param {string[]} upstreams @param {Balancing} balancing */
  #configurationFor(upstreams, balancing) {
    // nginx refuses an empty list.
    const servers = upstreams.map((upstream) => `server ${upstream} max_fails=0;`).join(" ") || "server 127.0.0.1 down;";
    return `daemon off; user root; pid nginx.pid; error_log stderr notice; worker_processes ${balancing.processes};
      events { worker_connections 32768; }
      http { access_log off; ${(balancing.http ?? usualHttp)(servers, balancing)} }`;
  }

  /** @param {string} configuration */
  async #apply(configuration) {
    if (configuration === this.#configuration) return;
    this.#configuration = configuration;
    writeFileSync(join(this.#folder, "nginx.conf"), configuration);
    if (!this.program) {
      this.program = this.#launch(["nginx", "-p", this.#folder, "-c", "nginx.conf", "-e", "stderr"]);
      return this.program.printed(/start worker process \d/);
    }
    const before = this.program.output.length;
    this.program.child.kill("SIGHUP");
    const since = () => this.program.output.slice(before);
    await until(() => since().includes("gracefully shutting down"), WAIT_MS, () => `nginx to reload:\n${since()}`);
  }
}
