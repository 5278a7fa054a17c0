// One scenario's application, on a stock server or under `starling start`. Both get the same files, command and variables.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { delimiter, dirname, join } from "node:path";
import { starling } from "../../support/cluster.mjs";
import { reserveBlock } from "../../support/ports.mjs";
import { freshFolder } from "../../support/scratch.mjs";
import { until } from "../../support/wait.mjs";
import { inPackage } from "../start/harness.mjs";

/**
 * @typedef {object} Scenario
 * @property {string} name
 * @property {Record<string, string>} files
 * @property {string} command Words, in which `OWN_PORT` stands for the port that the application chooses.
 * @property {(site: Site) => Promise<unknown>} visit Returns what the visitors and the application saw.
 * @property {Record<string, string>} [options] The source of each server option in `files`.
 * @property {Record<string, string>} [env]
 * @property {number} [processes] How many processes have a Socket.IO server.
 * @property {string[]} [flags] The flags that `starling start` requires.
 * @property {boolean} [redis] Whether it needs a Redis server at `REDIS_URL`.
 * @property {boolean} [pagesOnly] Whether it cannot be a worker, so that its own engine serves its clients.
 * @property {string[]} [job] A command that sends to the room in its last argument.
 * @property {boolean} [always] Whether every test run includes this scenario. All scenarios of the application's own
 * access checks have this mark.
 */

/** @typedef {{command(words: string[]): string[], listens(port: number): Promise<boolean>, port(): number | Promise<number>}} Host Where a site runs. */

export const START_MS = 90_000;
const unused = [];

/** The first of three consecutive ports. */
async function threePorts() {
  if (unused.length < 3) unused.push(...(await reserveBlock()));
  return unused.splice(0, 3)[0];
}

/** @param {number} port */
function listens(port) {
  const socket = connect(port, "127.0.0.1");
  return once(socket, "connect").then(() => true, () => false).finally(() => socket.destroy());
}

/** @type {Host} */
const THIS_MACHINE = { command: (words) => words, listens, port: threePorts };

export class Site {
  output = "";
  /** A visitor's address by default. Neither a node nor Uvicorn nor Gunicorn treats it as the local machine's. */
  remote = "127.0.0.9";
  #folder = freshFolder();
  #cleanUps = [];
  #child;
  #starts = 0;
  #host;

  /** @param {Host} [host] */
  constructor(host = THIS_MACHINE) {
    this.#host = host;
  }

  /** @param {Scenario} scenario */
  async open(scenario) {
    this.scenario = scenario;
    this.port = await this.#host.port();
    this.url = `http://127.0.0.1:${this.port}`;
    const packages = join(this.#folder, "node_modules");
    mkdirSync(packages);
    symlinkSync(inPackage(""), join(packages, "starling-worker"));
    for (const name of readdirSync(inPackage("node_modules"))) symlinkSync(inPackage(`node_modules/${name}`), join(packages, name));
    // Python then reads the package's .pth file, as after `pip install`.
    writeFileSync(join(this.#folder, "sitecustomize.py"), `import site; site.addsitedir(${JSON.stringify(inPackage("../python"))})`);
    cpSync(inPackage("../../tests/workers/stock/fixtures"), this.#folder, { recursive: true });
    for (const [name, text] of Object.entries({ ...scenario.files, journal: "" })) writeFileSync(join(this.#folder, name), text);
    if (scenario.redis) {
      this.#spawn(["redis-server", "--bind", "127.0.0.1", "--port", this.port + 2, "--save", ""]);
      await until(() => listens(this.port + 2), START_MS, () => "Redis");
    }
    await this.start();
  }

  /** @param {(string | number)[]} [prefix] The words before the application's command. */
  async start(prefix = []) {
    this.#child = this.#spawn([...prefix, ...this.scenario.command.replaceAll("OWN_PORT", this.port).split(" ")]);
    this.exited = once(this.#child, "exit").then(([code, signal]) => code ?? signal);
    await this.started();
  }

  /** Waits for the next generation of the application's processes. */
  async started() {
    this.#starts += 1;
    const isReady = () => {
      if (this.#child.exitCode !== null) throw new Error("the command has ended");
      return this.journal().started?.length >= this.#starts * (this.scenario.processes ?? 1) && this.serves();
    };
    await until(isReady, START_MS, () => "the application's start");
  }

  serves() {
    return this.#host.listens(this.port);
  }

  /**
   * Waits until an exit of the application would count as a crash, and no longer as a failed start. It does nothing
   * here; the subclass for `starling start` waits for the supervisor.
   */
  established() {}

  replaced() {
    return this.started();
  }

  /** Throws if the application has not run in the way that is compared. */
  confirm() {}

  /** Runs another command in the application's folder, which must succeed. @param {(string | number)[]} command */
  async run(command) {
    const [code, signal] = await once(this.#spawn(command), "close");
    if (code !== 0) throw new Error(`${command.join(" ")} has ended with ${code ?? signal}`);
  }

  /** Signals the command, or its process group as a terminal does. @param {NodeJS.Signals} signal */
  signal(signal, { group = false } = {}) {
    process.kill(group ? -this.#child.pid : this.#child.pid, signal);
  }

  /** @returns {Record<string, unknown[]>} What the application has recorded, by subject. */
  journal() {
    const journal = {};
    for (const line of readFileSync(join(this.#folder, "journal"), "utf8").split("\n").slice(0, -1)) {
      const [subject, value] = JSON.parse(line);
      (journal[subject] ??= []).push(value);
    }
    return journal;
  }

  /** @param {() => unknown} cleanUp */
  defer(cleanUp) {
    this.#cleanUps.unshift(cleanUp);
  }

  close() {
    for (const cleanUp of this.#cleanUps.splice(0)) cleanUp();
  }

  #spawn(command) {
    const [program, ...words] = this.#host.command(command);
    const env = {
      ...process.env,
      PATH: [dirname(process.env.WORKER_PYTHON), process.env.PATH].join(delimiter),
      PYTHONPATH: [inPackage("../python/src"), this.#folder].join(delimiter),
      PYTHONDONTWRITEBYTECODE: "1",
      PORT: this.port,
      OWN_PORT: this.port,
      REDIS_URL: `redis://127.0.0.1:${this.port + 2}`,
      npm_config_update_notifier: "false",
      ...this.scenario.env,
    };
    const child = spawn(program, words, { cwd: this.#folder, env, detached: true, stdio: ["ignore", "pipe", "pipe"] });
    for (const stream of [child.stdout, child.stderr]) stream.on("data", (text) => (this.output += text));
    const kill = () => {
      process.off("exit", kill);
      try {
        process.kill(-child.pid, "SIGKILL");
      } catch (error) {
        if (error.code !== "ESRCH") throw error;
      }
    };
    process.on("exit", kill);
    this.defer(kill);
    return child;
  }
}

/** The application alone, under a process manager that stops it with SIGTERM and starts it again when it has ended. */
class StockSite extends Site {
  async deploy() {
    this.signal("SIGTERM");
    await this.replaced();
  }

  async replaced() {
    await this.exited;
    await this.start();
  }
}

/** As on a stock server, visitors come as soon as the port is open. */
class StartSite extends Site {
  start() {
    return super.start([starling(), "start", ...(this.scenario.flags ?? []), "--"]);
  }

  /** @param {string[]} words A deploy command. */
  async deploy(...words) {
    await this.run([starling(), ...words, "--timeout", START_MS / 1000]);
    await this.started();
  }

  /**
   * Waits for the supervisor's report that the application serves. A connected client does not imply that, because the
   * supervisor checks the process only periodically.
   */
  established() {
    return until(() => this.output.includes("the application serves"), START_MS, () => "the supervisor's report");
  }

  /** An application that falls back to its own engine would pass every comparison. */
  async confirm() {
    if (this.scenario.pagesOnly) return;
    await until(() => /adapter mode|serves as a stock server/.test(this.output), START_MS, () => "the report of what was found");
    const [report] = /.*serves as a stock server.*/.exec(this.output) ?? [];
    if (report) throw new Error(`the application is not a worker: ${report}`);
  }
}

export const SITES = { stock: StockSite, start: StartSite };
