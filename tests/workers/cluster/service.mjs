// Instances of one application on test machines, which `STARLING_CLUSTER` and `STARLING_SECRET` make a cluster.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { fileURLToPath } from "node:url";
import { io } from "socket.io-client";
import { installed } from "../../support/installed.mjs";
import { Machine, setRecords } from "../../support/machines.mjs";
import { until } from "../../support/wait.mjs";

export const WAIT_MS = 60_000;
export const newSecret = () => randomBytes(32).toString("hex");
const cwd = fileURLToPath(new URL(".", import.meta.url));
export const PYTHONPATH = fileURLToPath(new URL("../../../worker/python/src", import.meta.url));
export const JOBS = { node: [process.execPath, "job.mjs"], python: [process.env.WORKER_PYTHON, "job.py"] };

/** @type {string | undefined} */
let program;
const starling = () => (program ??= installed());

class Instance {
  /** @param {Machine} machine @param {NodeJS.ProcessEnv} env @param {string[]} args those of `starling start` */
  constructor(machine, env, args) {
    this.machine = machine;
    this.url = `http://${machine.address}:8080`;
    const settings = { STARLING_SERVER__HEALTH_PATH: "/healthz", STARLING_SERVER__SHARDS: "1", ...env };
    this.program = machine.start([starling(), "start", ...args], { cwd, env: settings });
  }

  isReady() {
    return fetch(`${this.url}/healthz`).then(({ ok }) => ok, () => false);
  }

  async ready() {
    await until(async () => !this.program.running || this.isReady(), WAIT_MS, () => `readiness:\n${this.program.output}`);
    assert.ok(this.program.running, this.program.output);
    return this;
  }

  /** @param {string[]} args @param {NodeJS.ProcessEnv} [env] */
  command(args, env) {
    return this.machine.run([starling(), ...args], { cwd, env });
  }

  /** Waits until the JSON of `starling status` satisfies `holds`, and returns it. @param {(status: any) => boolean} holds */
  async status(holds) {
    let last;
    const check = async () => {
      last = await this.command(["status", "--json"]);
      return last.stdout !== "" && holds(JSON.parse(last.stdout));
    };
    await until(check, WAIT_MS, () => `${holds} of ${last.output}\n${this.program.output}`);
    return JSON.parse(last.stdout);
  }

  /** Waits for a healthy cluster of this size, and returns its members. @param {number} size */
  async healthy(size) {
    return (await this.status(({ healthy, cluster }) => healthy && cluster.members.length === size)).cluster.members;
  }

  /** @param {RegExp} cause */
  async degraded(cause) {
    await this.program.printed(cause);
    await this.status(({ healthy, complaints }) => !healthy && cause.test(complaints.join()));
  }
}

export class Service {
  env = { STARLING_CLUSTER: `chat-${randomBytes(4).toString("hex")}.test`, STARLING_SECRET: newSecret() };
  #test;

  /** @param {import("node:test").TestContext} test */
  constructor(test) {
    this.#test = test;
  }

  /** Creates machines that all have the same host name, and lists them under the cluster's name. @param {number} count */
  async machines(count) {
    const machines = await Promise.all(Array.from({ length: count }, () => Machine.create("web-1")));
    this.#test.after(() => Promise.all(machines.map((machine) => machine.remove())));
    await this.list(...machines);
    return machines;
  }

  /** @param {...Machine} machines */
  list(...machines) {
    return setRecords(this.env.STARLING_CLUSTER, machines.map(({ address }) => address));
  }

  /** @param {Machine} machine @param {NodeJS.ProcessEnv} [env] */
  start(machine, env, args = ["--", process.execPath, "server.mjs"]) {
    return new Instance(machine, { ...this.env, ...env }, args);
  }

  /** Runs a job that broadcasts the name of its language. @param {Machine} machine @param {string} language @param {NodeJS.ProcessEnv} [env] */
  job(machine, language, env) {
    return machine.run([...JOBS[language], language], { cwd, env: { PYTHONPATH, ...this.env, ...env } });
  }

  /** Connects a client, whose `texts` are the broadcasts that it has received. @param {Instance} instance */
  async client({ url }) {
    const socket = Object.assign(io(url, { transports: ["websocket"], forceNew: true }), { texts: [] });
    this.#test.after(() => {
      // A closing handshake with a machine that is gone would take 30 s.
      socket.io.engine.transport.ws?.terminate();
      socket.close();
    });
    socket.on("text", (text) => socket.texts.push(text));
    await until(() => socket.connected, WAIT_MS, () => `a connection to ${url}`);
    return socket;
  }

  /** Checks that a client of each instance receives the broadcasts of all. @param {...Instance} instances */
  async sharesRooms(...instances) {
    const clients = await Promise.all(instances.map((instance) => this.client(instance)));
    for (const client of clients) client.emit("text", client.id);
    await received(clients, clients.map(({ id }) => id));
    return clients;
  }
}

/** Checks that each client has received exactly these texts since the last call. @param {{ texts: string[] }[]} clients @param {string[]} expected */
export async function received(clients, expected) {
  for (const { texts } of clients) {
    await until(() => texts.length >= expected.length, WAIT_MS, () => `${expected}, after ${texts}`);
    assert.deepEqual(texts.splice(0).sort(), expected.toSorted());
  }
}
