// The servers of one measurement. Each instance has a test machine of its own, and all processes share core 0.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { existsSync, openSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { installed } from "../../tests/support/installed.mjs";
import { HOST, Machine, setRecords } from "../../tests/support/machines.mjs";
import { folder, freshFolder, saved } from "../../tests/support/scratch.mjs";
import { descendants } from "../../tests/support/usage.mjs";
import { pause, until } from "../../tests/support/wait.mjs";
import { copyOf, pathOf } from "./catalog.mjs";

/**
 * @typedef {"stock" | "start" | "mesh"} Kind `start` keeps the application's adapter, and `mesh` is a cluster without one.
 * @typedef {"application" | "node" | "redis" | "nginx"} Role
 */

/** The address for clients. The network is private, so every port is free. */
export const TARGET = "127.0.0.1:8080";
const INSTANCES = 3;
const PORT = "3000";
const CLUSTER = "instances.test";
/** The database of boardgame.io. It is a private mount in memory, so that no disk is measured. */
const DATA = "/dev/shm";
const WAIT_MS = 120_000;
/** Faster polls would take CPU time from the servers' start. */
const POLL_MS = 200;

/** Clients use WebSocket only, so no deployment needs sticky sessions. @param {string[]} addresses */
function nginxConfig(addresses) {
  const servers = addresses.map((address) => `server ${address}:${PORT} max_fails=0;`).join(" ");
  return `
    daemon off; master_process off; error_log stderr crit; pid nginx.pid;
    events { worker_connections 32768; }
    http {
      access_log off;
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
      }
    }`;
}

export class Deployment {
  #kind;
  #starling = installed();
  #log = join(folder, "servers.log");
  /** @type {{child: import("node:child_process").ChildProcess, role: Role}[]} */
  #started = [];

  /** @param {Kind} kind */
  constructor(kind) {
    assert.ok(["stock", "start", "mesh"].includes(kind), `unknown deployment ${kind}`);
    this.#kind = kind;
  }

  /** Starts one instance of the smallest Socket.IO server, to which clients connect directly. */
  async startAlone() {
    const command = [process.execPath, pathOf("bench/peers/socketio_peer.mjs"), "--listen", TARGET];
    this.#spawn(this.#role, [...this.#launcher, ...command]);
    await this.#serves(TARGET);
    await this.#haveWorkers(1);
  }

  /** Starts Redis, the instances and nginx. @param {import("./catalog.mjs").Application} application */
  async startService(application) {
    const machines = await Promise.all(Array.from({ length: INSTANCES }, () => Machine.create()));
    const addresses = machines.map(({ address }) => address);
    await setRecords(CLUSTER, addresses);
    execFileSync("mount", ["-t", "tmpfs", "tmpfs", DATA]);
    this.#spawn("redis", ["redis-server", "--bind", HOST, "--protected-mode", "no", "--save", ""]);
    this.#spawn("nginx", ["nginx", "-p", freshFolder(), "-c", saved(nginxConfig(addresses))]);
    await this.#until(() => this.output.includes("Ready to accept"), "Redis");
    const variables = this.#variables();
    const instances = machines.map((machine) => ({ machine, cwd: copyOf(application) }));
    for (const { machine, cwd } of instances) {
      this.#spawn(this.#role, machine.command([...this.#launcher, ...application.command]), cwd, { ...variables, TMPDIR: machine.folder });
    }
    for (const address of addresses) await this.#serves(`${address}:${PORT}`);
    await this.#haveWorkers(INSTANCES);
    if (this.#kind === "mesh") for (const { machine, cwd } of instances) await this.#until(() => this.#seesAll(machine, cwd), "a healthy cluster");
  }

  /** @returns {{pid: number, role: Role}[]} */
  get processes() {
    const below = (/** @type {number} */ parent) => descendants(parent).map((pid) => ({ pid, role: "application" }));
    return this.#running.flatMap(({ child: { pid }, role }) => [{ pid, role }, ...below(pid)]);
  }

  /** What all servers have printed. */
  get output() {
    return existsSync(this.#log) ? readFileSync(this.#log, "utf8") : "";
  }

  /** Kills the processes, and waits for them. Otherwise their CPU time would count as background load. */
  async stop() {
    const pids = this.processes.map(({ pid }) => pid);
    // A process may end with its parent, so the children come first.
    for (const pid of pids.toReversed()) process.kill(pid, "SIGKILL");
    await until(() => pids.every((pid) => !existsSync(`/proc/${pid}`)), WAIT_MS, () => "the servers to end");
  }

  get #running() {
    return this.#started.filter(({ child }) => child.exitCode === null && child.signalCode === null);
  }

  get #launcher() {
    return this.#kind === "stock" ? [] : [this.#starling, "start", "--"];
  }

  /** @returns {Role} that of an instance's first process */
  get #role() {
    return this.#kind === "stock" ? "application" : "node";
  }

  #variables() {
    const [secret, redis] = [randomBytes(32).toString("hex"), `redis://${HOST}`];
    const rooms = this.#kind === "mesh" ? { STARLING_CLUSTER: CLUSTER, STARLING_SECRET: secret } : { ADAPTER_URL: redis };
    return { NODE_ENV: "production", PORT, DATA, SECRET: secret, SESSION_SECRET: secret, REDIS_URL: redis, ...rooms };
  }

  /** @param {Role} role @param {string[]} command @param {Record<string, string>} [variables] */
  #spawn(role, command, cwd = freshFolder(), variables) {
    const output = openSync(this.#log, "a");
    const child = spawn("taskset", ["-c", "0", ...command], { cwd, env: { ...process.env, ...variables }, stdio: ["ignore", output, output] });
    this.#started.push({ child, role });
  }

  /** @param {string} address */
  #serves(address) {
    const url = `http://${address}/socket.io/?EIO=4&transport=polling`;
    return this.#until(() => fetch(url).then(({ ok }) => ok, () => false), `a handshake at ${address}`);
  }

  /** `start` runs an application that cannot be a worker as a stock server, which would go unnoticed. @param {number} count */
  async #haveWorkers(count) {
    if (this.#kind !== "stock") await this.#until(() => this.output.match(/\(adapter mode \w+\)/g)?.length === count, "each instance to be a worker");
  }

  /** @param {Machine} machine @param {string} cwd */
  async #seesAll(machine, cwd) {
    const { code, stdout } = await machine.run([this.#starling, "status", "--json"], { cwd });
    return code === 0 && JSON.parse(stdout).cluster.members.length === INSTANCES;
  }

  /** @param {() => unknown} holds @param {string} what */
  #until(holds, what) {
    const holdsWhileRunning = async () => {
      assert.equal(this.#running.length, this.#started.length, "a server has ended");
      return (await holds()) || pause(POLL_MS);
    };
    return until(holdsWhileRunning, WAIT_MS, () => what);
  }
}
