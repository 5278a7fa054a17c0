// One run of an application on a test machine, and what an operator or a client does with it.

import { io } from "socket.io-client";
import { waitFor } from "../report.mjs";
import { MODES, programOf } from "./release.mjs";

/** @typedef {import("socket.io-client").Socket} Socket */

/** How long an instance may take to reach any desired state. */
export const WAIT_MS = 90_000;
const ADMIN_PORT = 3001;
/** The variable with which a test can read the metrics of an instance. */
export const OPEN_ADMIN_PORT = { STARLING_SERVER__ADMIN_LISTEN: `0.0.0.0:${ADMIN_PORT}` };

export class Instance {
  /** @type {number | undefined} the time at which `ready` first succeeded */
  readyAt;
  /** @type {number | undefined} the time from the signal of `stop` to the exit */
  stopMs;
  /** @type {Socket[]} */
  #clients = [];

  /**
   * @param {import("../machines.mjs").Machine} machine
   * @param {import("../machines.mjs").Program} program
   * @param {import("./release.mjs").Release} release
   */
  constructor(machine, program, release) {
    this.machine = machine;
    this.program = program;
    this.release = release;
    this.url = `http://${machine.address}:${release.port}`;
  }

  get isClustered() {
    return MODES[this.release.mode].isClustered === true;
  }

  async isReady() {
    try {
      const response = await fetch(this.url + this.release.readyPath, { redirect: "manual", signal: AbortSignal.timeout(WAIT_MS) });
      await response.arrayBuffer();
      return response.status < 500;
    } catch {
      return false;
    }
  }

  /** Waits until the instance is ready, and fails if it exits first. */
  async ready() {
    await this.#waitFor("to be ready", () => !this.program.running || this.isReady());
    if (!this.program.running) throw new Error(`${this.url} has exited:\n${this.program.output}`);
    this.readyAt ??= Date.now();
    return this;
  }

  /** Fails if `start` runs the application as a stock server, which clients would not notice. */
  async confirmWorker() {
    const [report] = await this.#waitFor("to report its adapter", () => /adapter mode|serves as a stock server/.exec(this.program.output));
    if (report !== "adapter mode") throw new Error(`${this.url} is not a worker:\n${this.program.output}`);
  }

  /** Runs a command of `starling` in the application's folder. @param {string[]} words @param {NodeJS.ProcessEnv} [env] */
  command(words, env) {
    return this.machine.run([programOf(this.release), ...words], { cwd: this.release.cwd ?? this.machine.folder, env });
  }

  /** Waits until `starling status` satisfies `holds`, and returns its JSON. @param {(status: any, exitCode: number) => boolean} holds */
  status(holds) {
    return this.#waitFor(`to satisfy ${holds}`, async () => {
      const { code, stdout, output } = await this.command(["status", "--json"]);
      const status = stdout && JSON.parse(stdout);
      if (!status || !holds(status, code)) throw new Error(output);
      return status;
    });
  }

  /** Fetches the instance's Prometheus metrics. The instance must have been started with `OPEN_ADMIN_PORT`. */
  async metrics() {
    const response = await fetch(`http://${this.machine.address}:${ADMIN_PORT}/metrics`);
    if (!response.ok) throw new Error(`the metrics of ${this.url} have the status ${response.status}`);
    return response.text();
  }

  /**
   * Connects a stock client, which does not reconnect. Without `transports` it polls first, and this waits for its upgrade.
   * @param {{ namespace?: string } & Parameters<typeof io>[1]} [options]
   * @param {(socket: Socket) => void} [prepare] adds listeners before the first event can arrive
   * @returns {Promise<Socket>}
   */
  async connect({ namespace = "/", ...options } = {}, prepare = () => {}) {
    const socket = io(this.url + namespace, { forceNew: true, reconnection: false, ...options });
    this.#clients.push(socket);
    prepare(socket);
    const upgraded = options.transports ?? new Promise((resolve) => socket.io.engine.once("upgrade", resolve).once("close", resolve));
    await new Promise((resolve, reject) => {
      socket.once("connect", () => resolve(upgraded)).once("connect_error", reject);
      setTimeout(() => reject(new Error(`waited ${WAIT_MS} ms for a connection to ${this.url}`)), WAIT_MS).unref();
    });
    return socket;
  }

  /** Ends the clients of `connect`. */
  disconnectClients() {
    for (const socket of this.#clients.splice(0)) {
      const { ws } = socket.io.engine.transport;
      socket.disconnect();
      // A closing handshake with a machine that is gone would take 30 s.
      ws?.terminate();
    }
  }

  /** Suspends all processes of the machine. */
  pause() {
    return this.machine.signal("STOP");
  }

  resume() {
    return this.machine.signal("CONT");
  }

  /** Sends SIGTERM, and returns the exit code or the signal that ended the instance. */
  async stop() {
    const began = performance.now();
    void this.program.stop().then(() => (this.stopMs = performance.now() - began));
    await this.#waitFor("to exit", () => !this.program.running);
    return this.program.exited;
  }

  /** @template T @param {string} what @param {() => T | Promise<T>} probe @returns {Promise<T>} */
  #waitFor(what, probe) {
    return waitFor(`${this.url} ${what}`, probe, WAIT_MS).catch((error) => {
      throw new Error(`${error.message}\n${this.program.output.slice(-4000)}`);
    });
  }
}
