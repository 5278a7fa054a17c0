// The servers of one measurement. Each instance has a test machine of its own, and all processes share core 0.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { existsSync } from "node:fs";
import { Machine, signalAll } from "../../tests/support/machines.mjs";
import { newSecret, Service, WAIT_MS } from "../../tests/support/service/service.mjs";
import { descendants } from "../../tests/support/usage.mjs";
import { until } from "../../tests/support/wait.mjs";
import { copyOf, pathOf } from "./catalog.mjs";

/**
 * @typedef {"stock" | "start" | "mesh"} Kind `start` keeps the application's adapter, and `mesh` is a cluster without one.
 * @typedef {"application" | "node" | "redis" | "nginx"} Role
 */

/** The address for clients. The network is private, so every port is free. */
export const TARGET = "127.0.0.1:8080";
const INSTANCES = 3;
const PORT = 3000;
const MODES = { stock: "stock", start: "keep", mesh: "mesh" };
/** The database of boardgame.io. It is a private mount in memory, so that no disk is measured. */
const DATA = "/dev/shm";

/** Clients use WebSocket only, so no deployment needs sticky sessions. @param {string} servers */
const http = (servers) => `
  error_log stderr crit;
  map $http_upgrade $connection_header { "" ""; default upgrade; }
  upstream pages { hash $request_uri; ${servers} keepalive 64; keepalive_timeout 1s; }
  upstream sockets { ${servers} }
  server {
    listen ${TARGET} backlog=4096;
    proxy_http_version 1.1;
    proxy_set_header Host $http_host;
    proxy_set_header Upgrade $http_upgrade;
    proxy_set_header Connection $connection_header;
    location /socket.io/ { proxy_pass http://sockets; }
    # Two instances of boardgame.io would overwrite each other's joins of a match, so a path has one instance.
    location / { proxy_pass http://pages; }
  }`;

export class Deployment {
  #kind;
  #service;

  /** @param {Kind} kind */
  constructor(kind) {
    assert.ok(Object.hasOwn(MODES, kind), `unknown deployment ${kind}`);
    this.#kind = kind;
    this.#service = new Service({ mode: MODES[kind] }, { prefix: ["taskset", "-c", "0"] });
  }

  /** Starts one instance of the smallest Socket.IO server, to which clients connect directly. */
  async startAlone() {
    const command = [process.execPath, pathOf("bench/peers/socketio_peer.mjs"), "--listen", TARGET];
    const [address, port] = TARGET.split(":");
    this.#service.start(Machine.host(address), { command, port: Number(port), mode: this.#kind === "stock" ? "stock" : "keep" });
    await this.#admitAll();
  }

  /** Starts Redis, the instances and nginx. @param {import("./catalog.mjs").Application} application */
  async startService(application) {
    const service = this.#service;
    execFileSync("mount", ["-t", "tmpfs", "tmpfs", DATA]);
    await service.startRedis(Machine.host());
    const [secret, REDIS_URL] = [newSecret(), service.redis.url];
    const ADAPTER_URL = this.#kind === "mesh" ? undefined : REDIS_URL;
    const env = { NODE_ENV: "production", DATA, SECRET: secret, SESSION_SECRET: secret, REDIS_URL, ADAPTER_URL };
    const spawn = () => service.spawn({ command: application.command, cwd: copyOf(application), port: PORT, env });
    await Promise.all(Array.from({ length: INSTANCES }, spawn));
    await this.#admitAll();
    await service.startBalancer({ http }, Machine.host());
    if (this.#kind === "mesh") await service.healthy();
  }

  /** @returns {{pid: number, role: Role}[]} */
  get processes() {
    const { redis, balancer, instances } = this.#service;
    const tree = (program, /** @type {Role} */ role, below = role) =>
      program?.running ? [{ pid: program.child.pid, role }, ...descendants(program.child.pid).map((pid) => ({ pid, role: below }))] : [];
    return [
      ...tree(redis?.program, "redis"),
      // The master process of nginx is idle, and shares its memory with its worker.
      ...tree(balancer?.program, "nginx").slice(1),
      ...instances.flatMap(({ program }) => tree(program, this.#kind === "stock" ? "application" : "node", "application")),
    ];
  }

  /** What all servers have printed. */
  get output() {
    return this.#service.output;
  }

  /** Kills the processes, and waits for them. Otherwise their CPU time would count as background load. */
  async stop() {
    const pids = this.processes.map(({ pid }) => pid);
    signalAll(pids, "SIGKILL");
    await this.#service.close();
    await until(() => pids.every((pid) => !existsSync(`/proc/${pid}`)), WAIT_MS, () => "the servers to end");
  }

  async #admitAll() {
    for (const instance of this.#service.instances) {
      await this.#service.admit(instance);
      if (this.#kind !== "stock") await instance.confirmWorker();
    }
  }
}
