// The servers of one side of a comparison. Each instance has a test machine of its own, and all processes share core 0.
// A node still gets the shards that it would choose without that pinning: one for each core, or as many as SHARDS sets.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { existsSync, mkdtempSync } from "node:fs";
import { cpus } from "node:os";
import { Machine, signalAll } from "../../tests/support/machines.mjs";
import { newSecret, OPEN_ADMIN_PORT, Service, WAIT_MS } from "../../tests/support/service/service.mjs";
import { cpuMs, descendants, residentBytes } from "../../tests/support/usage.mjs";
import { until } from "../../tests/support/wait.mjs";
import { copyOf, pathOf } from "./catalog.mjs";

/** @typedef {"application" | "node" | "redis" | "nginx"} Role */

export const INSTANCES = 3;
const PORT = 3000;
/** `again` equals `stock`, and shows the noise. Only the application for connects can run as `streams`. */
const SIDES = {
  stock: { title: "stock instances", mode: "stock" },
  again: { title: "stock instances again", mode: "stock" },
  start: { title: "`start` with Redis", mode: "keep" },
  cluster: { title: "`start` with Redis, in a cluster", mode: "cluster" },
  mesh: { title: "`start` on the mesh", mode: "mesh" },
  before: { title: "an earlier `start` with Redis", mode: "keep" },
  "mesh-before": { title: "an earlier `start` on the mesh", mode: "mesh" },
  sticky: { title: "`start` on the mesh, with sticky sessions", mode: "mesh", balancing: { routing: "user" } },
  streams: { title: "stock with Redis Streams and recovery", mode: "stock", env: { OWN_RECOVERY: "1" } },
  recover: { title: "`start --recover` on the mesh", mode: "mesh", flags: ["--recover"] },
};
/** It holds the databases of boardgame.io, and is a private mount in memory, so that no disk is measured. */
const DATA = "/dev/shm";

/** The command of the smallest Socket.IO server. @param {string} address */
export const smallestServer = (address) => [process.execPath, pathOf("bench/peers/socketio_peer.mjs"), "--listen", address];

/**
 * The `http` block of nginx. All users have one address, so sticky sessions hash the query or the user agent instead.
 * @param {number} port @param {string} servers @param {import("../../tests/support/service/balancer.mjs").Balancing} balancing
 */
const http = (port, servers, { routing }) => `
  error_log stderr crit;
  map $http_upgrade $connection_header { "" ""; default upgrade; }
  map $arg_user $user { "" $http_user_agent; default $arg_user; }
  upstream pages { hash $request_uri; ${servers} keepalive 64; keepalive_timeout 1s; }
  upstream sockets { ${routing === "any" ? "" : "hash $user;"} ${servers} }
  server {
    listen 127.0.0.1:${port} backlog=4096;
    proxy_http_version 1.1;
    proxy_set_header Host $http_host;
    proxy_set_header Upgrade $http_upgrade;
    proxy_set_header Connection $connection_header;
    location /socket.io/ { proxy_pass http://sockets; }
    # Two instances of boardgame.io would overwrite each other's joins of a match, so a path has one instance.
    location / { proxy_pass http://pages; }
  }`;

/**
 * Passes a deployment of each kind to `work`, and then stops them. A failure is printed, and sets the exit code.
 * @param {(keyof SIDES)[]} kinds @param {(sides: Deployment[]) => Promise<void>} work
 * @param {string} [earlier] the program of the sides whose names end in `before`, as `installed` returns it
 */
export async function withDeployments(kinds, work, earlier) {
  execFileSync("mount", ["-t", "tmpfs", "tmpfs", DATA]);
  // The network is private, so every port is free.
  const sides = kinds.map((kind, at) => new Deployment(kind, 8080 + at, kind.endsWith("before") ? earlier : undefined));
  try {
    await work(sides);
  } catch (error) {
    console.error(...sides.map(({ title, output }) => `=== ${title}\n${output.slice(-2000)}\n`), error);
    process.exitCode = 1;
  }
  for (const side of sides) await side.stop();
}

export class Deployment {
  #balancing;
  #mode;
  #port;
  #service;

  /** @param {keyof SIDES} kind @param {number} port of nginx, or of a lone instance @param {string} [starling] another program */
  constructor(kind, port, starling) {
    assert.ok(Object.hasOwn(SIDES, kind), `the sides are ${Object.keys(SIDES)}`);
    const { title, balancing, ...release } = SIDES[kind];
    this.title = title;
    this.#balancing = balancing;
    this.#mode = release.mode;
    this.#port = port;
    const env = { STARLING_SERVER__SHARDS: process.env.SHARDS ?? String(cpus().length), ...release.env };
    this.#service = new Service({ ...release, env, starling }, { prefix: ["taskset", "-c", "0"] });
  }

  get service() {
    return this.#service;
  }

  /** The URLs for clients. @returns {string[]} */
  get targets() {
    return this.#service.balancer ? [`http://127.0.0.1:${this.#port}`] : this.#service.instances.map(({ url }) => url);
  }

  /**
   * Starts one instance, without a balancer.
   * @param {(address: string) => string[]} commandFor @param {import("../../tests/support/service/release.mjs").Release} [changes]
   */
  async startAlone(commandFor, changes) {
    this.#service.start(Machine.host("127.0.0.1"), { command: commandFor(`127.0.0.1:${this.#port}`), port: this.#port, ...changes });
    await this.#admitAll();
  }

  /** Starts Redis and the instances. @param {string[]} command @param {() => string} [newFolder] */
  async startInstances(command, newFolder) {
    const service = this.#service;
    await service.startRedis();
    const [secret, REDIS_URL] = [newSecret(), service.redis.url];
    const ADAPTER_URL = this.#mode === "mesh" ? undefined : REDIS_URL;
    const env = { NODE_ENV: "production", DATA: mkdtempSync(`${DATA}/`), SECRET: secret, SESSION_SECRET: secret, REDIS_URL, ADAPTER_URL };
    await Promise.all(Array.from({ length: INSTANCES }, () => service.spawn({ command, cwd: newFolder?.(), port: PORT, env })));
    await this.#admitAll();
    if (service.instances[0].isClustered) await service.healthy();
  }

  /** Starts an application behind nginx. @param {import("./catalog.mjs").Application} application */
  async startService(application) {
    assert.ok(!this.#service.release.env.OWN_RECOVERY, "the side `streams` needs --measure connects");
    await this.startInstances(application.command, () => copyOf(application));
    await this.#startBalancer();
  }

  /** Starts the application of `tests/instances` behind nginx, which runs on the clients' core. */
  async startChat() {
    if (this.#mode !== "mesh") await this.#service.startRedis();
    await this.#service.spawnMany(INSTANCES, { command: [process.execPath, pathOf("tests/instances/server.mjs")], env: OPEN_ADMIN_PORT });
    await this.#admitAll();
    await this.#service.healthy();
    await this.#startBalancer();
    const { pid } = this.#service.balancer.program.child;
    for (const each of [pid, ...descendants(pid)]) execFileSync("taskset", ["-pc", "1", String(each)]);
  }

  /** The duration of `work`, and the CPU milliseconds that the servers take meanwhile. @param {() => Promise<unknown>} work */
  async measure(work) {
    const [before, start] = [this.#sumByRole(cpuMs), performance.now()];
    await work();
    const used = Object.entries(this.#sumByRole(cpuMs)).map(([role, ms]) => [role, ms - before[role]]);
    return { ...Object.fromEntries(used), seconds: (performance.now() - start) / 1000 };
  }

  /** The servers' resident bytes. */
  memory() {
    return this.#sumByRole(residentBytes);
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
      ...instances.flatMap(({ program }) => tree(program, this.#mode === "stock" ? "application" : "node", "application")),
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

  /** @param {(pid: number) => number} read @returns {Record<Role | "total", number>} */
  #sumByRole(read) {
    const sums = { total: 0, application: 0, node: 0, redis: 0, nginx: 0 };
    for (const { pid, role } of this.processes) {
      const value = read(pid);
      sums[role] += value;
      sums.total += value;
    }
    return sums;
  }

  #startBalancer() {
    return this.#service.startBalancer({ ...this.#balancing, http: (servers, balancing) => http(this.#port, servers, balancing) }, Machine.host());
  }

  async #admitAll() {
    for (const instance of this.#service.instances) {
      await this.#service.admit(instance);
      if (this.#mode !== "stock") await instance.confirmWorker();
    }
  }
}
