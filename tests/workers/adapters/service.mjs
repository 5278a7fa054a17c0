// A team's service on test machines: Redis or Postgres, instances of application.cjs, and their clients.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { chmodSync, mkdtempSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { Emitter as PostgresEmitter } from "@socket.io/postgres-emitter";
import { Emitter as RedisEmitter } from "@socket.io/redis-emitter";
import pg from "pg";
import { createClient } from "redis";
import { io } from "socket.io-client";
import { installed } from "../../support/installed.mjs";
import { Machine, setRecords } from "../../support/machines.mjs";
import { until } from "../../support/wait.mjs";
import { streamsJob } from "./streams_job.mjs";

/**
 * @typedef {import("socket.io-client").Socket & { events: unknown[], pid: number, call: Function }} Client
 * @typedef {{ words?: string[], clustered?: boolean, env?: Record<string, string> }} Launch `words` follow `starling`.
 */

const APPLICATION = fileURLToPath(new URL("application.cjs", import.meta.url));
const POSTGRES = "/usr/lib/postgresql";
const WAIT_MS = 60_000;

/** @type {string | undefined} */
let program;
const starling = () => (program ??= installed());

/** Waits until `read` returns a value that equals `expected`. @param {() => unknown} read @param {unknown} expected */
export async function becomes(read, expected) {
  let actual;
  const isEqual = async () => (actual = JSON.stringify(await read())) === JSON.stringify(expected);
  await until(isEqual, WAIT_MS, () => `${read} to be ${JSON.stringify(expected)}, but it is ${actual}`);
}

export class Instance {
  /** @type {Client[]} */
  #clients = [];

  /** @param {Machine} machine @param {ReturnType<Machine["start"]>} program */
  constructor(machine, program) {
    this.machine = machine;
    this.program = program;
    this.url = `http://${machine.address}:3000`;
  }

  async serving() {
    const responds = () => fetch(this.url).then(({ status }) => status < 500, () => false);
    await until(() => !this.program.running || responds(), WAIT_MS, () => `a page:\n${this.program.output}`);
    assert.ok(this.program.running, this.program.output);
    return this;
  }

  /** @returns {Promise<Client>} */
  async client({ namespace = "/", ...options } = {}) {
    const client = io(this.url + namespace, { forceNew: true, reconnection: false, transports: ["websocket"], ...options });
    this.#clients.push(client);
    client.events = [];
    client.call = (name, ...args) => client.timeout(WAIT_MS).emitWithAck("call", name, args);
    client.on("event", (value) => client.events.push(value)).on("identify", (reply) => reply(client.id));
    await new Promise((resolve, reject) => client.once("connect", resolve).once("connect_error", reject));
    client.pid = await client.call("pid");
    return client;
  }

  /** Connects clients until so many processes have one, and returns all of them. @param {number} count */
  async clientsOfProcesses(count) {
    const clients = [];
    const addClient = async () => clients.push(await this.client()) && new Set(clients.map(({ pid }) => pid)).size;
    await becomes(addClient, count);
    return clients;
  }

  /** Runs a command of `starling` in the application's folder. @param {...string} words */
  command(...words) {
    return this.machine.run([starling(), ...words], { cwd: this.machine.folder });
  }

  disconnectClients() {
    for (const client of this.#clients.splice(0)) client.disconnect();
  }
}

export class Service {
  #env;
  #cluster = { STARLING_CLUSTER: `${randomBytes(4).toString("hex")}.test`, STARLING_SECRET: randomBytes(32).toString("hex") };
  /** @type {Instance[]} */
  #instances = [];
  /** @type {string[]} */
  #members = [];
  /** @type {(() => unknown)[]} */
  #cleanups = [];
  /** @type {RedisEmitter | PostgresEmitter | ReturnType<typeof streamsJob>} */
  job;

  /** @param {import("node:test").TestContext} test @param {Record<string, string>} env for all instances */
  static async create(test, env) {
    const service = new Service();
    service.#env = { ...env };
    test.after(() => service.#close(test));
    await (env.ADAPTER?.startsWith("postgres") ? service.#startPostgres() : service.#startRedis());
    return service;
  }

  /** Starts an instance. Without `words` it is a stock server. @param {Launch} launch */
  async spawn({ words, clustered = false, env }) {
    const machine = await this.#machine();
    if (clustered) {
      this.#members.push(machine.address);
      await setRecords(this.#cluster.STARLING_CLUSTER, this.#members);
    }
    const command = [...(words ? [starling(), ...words, "--"] : []), process.execPath, APPLICATION];
    const variables = { ...this.#env, ...(clustered && this.#cluster), ...env };
    const instance = new Instance(machine, machine.start(command, { cwd: machine.folder, env: variables }));
    this.#instances.push(instance);
    return instance;
  }

  /** As `spawn`, and waits until it serves. @param {Launch} launch */
  async add(launch) {
    return (await this.spawn(launch)).serving();
  }

  /** @param {Instance} instance */
  async stop(instance) {
    instance.disconnectClients();
    assert.equal(await instance.program.stop(), 0);
    this.#members = this.#members.filter((address) => address !== instance.machine.address);
  }

  async #machine() {
    const machine = await Machine.create();
    this.#cleanups.push(() => machine.remove());
    return machine;
  }

  async #startRedis() {
    const machine = await this.#machine();
    await machine.start(["redis-server", "--save", "", "--protected-mode", "no"], { cwd: machine.folder }).printed(/Ready to/);
    const url = (this.#env.REDIS_URL = `redis://${machine.address}`);
    const client = await createClient({ url }).connect();
    this.#cleanups.push(() => client.destroy());
    this.job = this.#env.ADAPTER?.startsWith("streams") ? streamsJob(client) : new RedisEmitter(client);
  }

  async #startPostgres() {
    // Postgres refuses to run as root, so it needs a folder that another user can reach.
    const folder = mkdtempSync(join(tmpdir(), "starling-postgres-"));
    chmodSync(folder, 0o777);
    this.#cleanups.push(() => rmSync(folder, { recursive: true, force: true }));
    const machine = await this.#machine();
    const script = `initdb --no-sync --auth trust data && echo 'host all all all trust' >> data/pg_hba.conf &&
      exec postgres -D data -F -h '*' -k '' -c dynamic_shared_memory_type=mmap`;
    const env = { PATH: `${POSTGRES}/${readdirSync(POSTGRES).at(-1)}/bin:${process.env.PATH}`, LC_ALL: "C" };
    const asUser = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"];
    const server = machine.start([...asUser, "sh", "-c", script], { cwd: folder, env });
    this.#cleanups.push(() => server.stop("SIGINT"));
    await server.printed(/ready to accept/);
    const connectionString = (this.#env.POSTGRES_URL = `postgres://postgres@${machine.address}/postgres`);
    const pool = new pg.Pool({ connectionString }).on("error", () => {});
    this.#cleanups.push(() => pool.end());
    await pool.query("CREATE TABLE socket_io_attachments (id bigserial, created_at timestamptz DEFAULT now(), payload bytea)");
    this.job = new PostgresEmitter(pool);
  }

  /** @param {import("node:test").TestContext} test */
  async #close(test) {
    for (const instance of this.#instances) {
      if (test.passed === false) console.log(`${instance.url}:\n${instance.program.output}`);
      instance.disconnectClients();
      // A client of a machine that has vanished would keep this process running.
      await instance.program.stop("SIGKILL");
    }
    for (const cleanup of this.#cleanups.reverse()) await cleanup();
  }
}
