// A team's service on test machines: instances of one application, a DNS name for their cluster, nginx, Redis and jobs.
//
//   await isolate();
//   const service = new Service({ mode: "stock", command: script("python", "server"), cwd }, { test });
//   await service.startRedis();
//   await service.addMany(3);
//   await service.startBalancer();
//   await service.roll({ mode: "keep" });
//
// Each method that starts an instance or a job accepts overrides for the settings that the constructor has received.

import { createHmac, randomBytes } from "node:crypto";
import { once } from "node:events";
import { appendFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { Machine, setRecords } from "../machines.mjs";
import { sum } from "../report.mjs";
import { Balancer } from "./balancer.mjs";
import { Instance } from "./instance.mjs";
import { commandOf, merged, MODES } from "./release.mjs";

export { OPEN_ADMIN_PORT, WAIT_MS } from "./instance.mjs";
export { HANDSHAKE, LANGUAGES, script } from "./release.mjs";

/**
 * @typedef {import("./release.mjs").Release} Release
 * @typedef {import("../machines.mjs").Program} Program
 * @typedef {object} Options
 * @property {import("node:test").TestContext} [test] The service closes after this test, and prints its output if the test failed.
 * @property {string} [logs] A folder for the output of each machine.
 * @property {string[]} [prefix] Words before every command, such as those of `taskset`.
 */

/** Where a Python program that `starling start` does not run finds the worker package. */
export const PYTHONPATH = fileURLToPath(new URL("../../../worker/python/src", import.meta.url));

export const newSecret = () => randomBytes(32).toString("hex");

export class Service {
  /** The variables of the clustered instances and jobs that start from now on. */
  cluster = { STARLING_CLUSTER: `chat-${randomBytes(4).toString("hex")}.test`, STARLING_SECRET: newSecret() };
  /** @type {Instance[]} oldest first */
  instances = [];
  /** @type {{ url: string, machine: Machine, program: Program } | undefined} */
  redis;
  /** @type {Balancer | undefined} */
  balancer;
  /** @type {string | undefined} the balancer's */
  url;
  /** @type {() => unknown} Runs after an instance has left the balancer, and before it is stopped. */
  drain = () => {};
  /** @type {Set<Instance>} */
  #inService = new Set();
  /** @type {Machine[]} */
  #listed = [];
  /** @type {Machine[]} */
  #machines = [];
  /** @type {{ machine: Machine, program: Program }[]} */
  #launched = [];
  /** @type {(() => unknown)[]} */
  #cleanups = [];
  #options;

  /** @param {Release} release @param {Options} [options] */
  constructor(release, options = {}) {
    this.release = merged(release);
    this.#options = options;
    options.test?.after(() => {
      if (options.test.passed === false) console.log(this.output);
      return this.close();
    });
  }

  /** What all programs have printed. */
  get output() {
    return this.#launched.map(({ machine, program }) => `--- ${machine.name} (${machine.address})\n${program.output}`).join("\n");
  }

  /** The key that `starling start` derives from the secret. @param {"worker" | "admin"} role */
  key(role) {
    return createHmac("sha256", this.cluster.STARLING_SECRET).update(`starling ${role} key`).digest("base64url");
  }

  /** Creates a machine, which is removed with the service. @param {string} [name] */
  async machine(name) {
    const machine = await Machine.create(name);
    this.#machines.push(machine);
    return machine;
  }

  /** Makes the cluster's name resolve to exactly these machines. @param {...Machine} machines */
  list(...machines) {
    this.#listed = machines;
    return setRecords(this.cluster.STARLING_CLUSTER, machines.map(({ address }) => address));
  }

  /** Starts any program, which ends with the service. @param {Machine} machine @param {string[]} command @param {import("node:child_process").SpawnOptions} [options] */
  launch(machine, command, { cwd = machine.folder, ...options } = {}) {
    const { logs, prefix = [] } = this.#options;
    const program = machine.start([...prefix, ...command], { cwd, ...options });
    this.#launched.push({ machine, program });
    if (logs) {
      const log = (/** @type {string} */ text) => appendFileSync(join(logs, `${machine.address}-${machine.name}.log`), text);
      log(`${new Date().toISOString()} ${command.join(" ")}\n`);
      for (const stream of [program.child.stdout, program.child.stderr]) stream.on("data", log);
    }
    return program;
  }

  /** Later instances and jobs receive `REDIS_URL`, unless their mode is `mesh`. @param {Machine} [machine] */
  async startRedis(machine) {
    machine ??= await this.machine("redis");
    const program = this.launch(machine, ["redis-server", "--bind", machine.address, "--save", "", "--protected-mode", "no"]);
    await program.printed(/Ready to accept/);
    this.redis = { url: `redis://${machine.address}:6379`, machine, program };
  }

  /** A connection from the test's own process to Redis. */
  async redisClient() {
    // The package takes long to load, and few tests need it.
    const { createClient } = await import("redis");
    const client = await createClient({ url: this.redis.url }).connect();
    this.defer(() => client.destroy());
    return client;
  }

  /** @param {import("./balancer.mjs").Balancing} [balancing] @param {Machine} [machine] */
  async startBalancer(balancing = {}, machine) {
    machine ??= await this.machine("nginx");
    this.balancer = new Balancer((command) => this.launch(machine, command), balancing);
    this.url = `http://${machine.address}`;
    await this.#balance();
  }

  /** Starts an instance on this machine, and changes neither the DNS nor the balancer. @param {Machine} machine @param {Release} [changes] */
  start(machine, changes) {
    const release = merged(this.release, changes);
    const env = { PORT: String(release.port), ...this.#variables(release) };
    const instance = new Instance(machine, this.launch(machine, commandOf(release), { cwd: release.cwd, env }), release);
    this.instances = [...this.instances, instance];
    this.defer(() => instance.disconnectClients());
    return instance;
  }

  /** Starts instances at once on new machines, and does not wait for them. @param {number} count @param {Release} [changes] */
  async spawnMany(count, changes) {
    const machines = await Promise.all(Array.from({ length: count }, () => this.machine()));
    await this.#register(machines, changes);
    return machines.map((machine) => this.start(machine, changes));
  }

  /** @param {Release} [changes] */
  async spawn(changes) {
    return (await this.spawnMany(1, changes))[0];
  }

  /** Waits until an instance is ready, and adds it to the balancer. @param {Instance} instance */
  async admit(instance) {
    this.#inService.add(await instance.ready());
    await this.#balance();
    return instance;
  }

  /** Starts instances at once. Each gets visitors as soon as it is ready. @param {number} count @param {Release} [changes] */
  async addMany(count, changes) {
    return Promise.all((await this.spawnMany(count, changes)).map((instance) => this.admit(instance)));
  }

  /** @param {Release} [changes] */
  async add(changes) {
    return this.admit(await this.spawn(changes));
  }

  /** Makes the balancer send new requests only to these instances. @param {Instance[]} instances */
  switchTo(instances) {
    this.#inService = new Set(instances);
    return this.#balance();
  }

  /** Drains and stops an instance, deletes its machine, and returns its exit code. @param {Instance} instance */
  async stop(instance) {
    const code = await this.#drainAndStop(instance);
    await this.#delete(instance.machine);
    return code;
  }

  /** Kills an instance's processes, which resets its connections, and then deletes its machine. @param {Instance} instance */
  async kill(instance) {
    await instance.machine.signal("KILL");
    await instance.program.exited;
    await this.#withdraw(instance);
    await this.#delete(instance.machine);
  }

  /** Makes an instance's machine silent. The DNS returns its address until the next change. @param {Instance} instance */
  async powerOff(instance) {
    await instance.machine.remove();
    this.#listed = this.#listed.filter((machine) => machine !== instance.machine);
    await this.#withdraw(instance);
  }

  /** Stops an instance, and returns its successor on the same machine. @param {Instance} instance @param {Release} [changes] */
  async restart(instance, changes) {
    await this.#drainAndStop(instance);
    await this.#register([instance.machine], changes);
    return this.admit(this.start(instance.machine, changes));
  }

  /** Adds a successor on a new machine, stops the instance, and returns the successor. @param {Instance} instance @param {Release} [changes] */
  async replace(instance, changes) {
    const successor = await this.add(changes);
    await this.stop(instance);
    return successor;
  }

  /** Replaces all instances one by one. Like a hosting platform, it waits only for readiness. @param {Release} [changes] */
  async roll(changes) {
    for (const instance of this.instances) await this.replace(instance, changes);
    return this.instances;
  }

  /** Waits until `starling status` succeeds on each instance of `start`, and the clustered ones count each other. */
  async healthy() {
    const size = this.instances.filter(({ isClustered }) => isClustered).length;
    const countsAll = ({ members }) => members.filter(({ state }) => state === "alive").length === size;
    for (const instance of this.instances.filter(({ release }) => MODES[release.mode].words?.includes("start"))) {
      await instance.status(({ cluster }, code) => code === 0 && (!instance.isClustered || countsAll(cluster)));
    }
  }

  /** The sum of a metric over its labels and the clustered instances, which need `OPEN_ADMIN_PORT`. @param {string} name */
  async metric(name) {
    const texts = await Promise.all(this.instances.filter(({ isClustered }) => isClustered).map((instance) => instance.metrics()));
    return sum([...texts.join("\n").matchAll(new RegExp(`^starling_${name}(?:{.*})? (.+)$`, "gm"))].map(([, value]) => Number(value)));
  }

  /** Starts a command with the variables of its mode, and a pipe as its input. @param {Release} changes @param {Machine} [machine] */
  async startJob(changes, machine) {
    const release = merged(this.release, changes);
    const env = { PYTHONPATH, ...this.#variables(release) };
    return this.launch(machine ?? (await this.machine("job")), release.command, { cwd: release.cwd, env, stdio: "pipe" });
  }

  /** Runs a job without input to its end. @param {Release} changes @param {Machine} [machine] */
  async runJob(changes, machine) {
    const job = await this.startJob(changes, machine);
    job.child.stdin.end();
    await once(job.child, "close");
    return { code: await job.exited, stdout: job.stdout, output: job.output };
  }

  /** Registers a function for `close`, which calls the latest first. @param {() => unknown} cleanup */
  defer(cleanup) {
    this.#cleanups.unshift(cleanup);
  }

  async close() {
    for (const cleanup of this.#cleanups.splice(0)) await cleanup();
    // SIGKILL would leave the worker processes of an nginx on a borrowed machine.
    await this.balancer?.program.stop();
    // The processes end before their network, because a connection to a silent machine would keep the test running.
    await Promise.all(this.#machines.map((machine) => machine.signal("KILL")));
    await Promise.all(this.#launched.map(({ program }) => program.stop("SIGKILL")));
    await Promise.all(this.#machines.map((machine) => machine.remove()));
  }

  /** @param {Release} release @returns {NodeJS.ProcessEnv} */
  #variables({ mode, env }) {
    const { hasRedis, isClustered } = MODES[mode];
    return { REDIS_URL: hasRedis ? this.redis?.url : undefined, ...(isClustered && this.cluster), ...env };
  }

  /** @param {Machine[]} machines @param {Release} [changes] */
  #register(machines, changes) {
    const { mode, listed = MODES[mode].isClustered } = merged(this.release, changes);
    return this.list(...this.#listed.filter((machine) => !machines.includes(machine)), ...(listed ? machines : []));
  }

  async #balance() {
    const instances = [...this.#inService];
    await this.balancer?.route(instances.map(({ url }) => new URL(url).host), { isCluster: instances.every(({ isClustered }) => isClustered) });
  }

  /** @param {Instance} instance */
  #withdraw(instance) {
    this.instances = this.instances.filter((other) => other !== instance);
    this.#inService.delete(instance);
    return this.#balance();
  }

  /** @param {Instance} instance */
  async #drainAndStop(instance) {
    await this.#withdraw(instance);
    await this.drain();
    return instance.stop();
  }

  /** @param {Machine} machine */
  async #delete(machine) {
    await machine.remove();
    await this.list(...this.#listed.filter((other) => other !== machine));
  }
}
