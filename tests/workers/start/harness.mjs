// An application's folder, and `starling start` in it.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, readdirSync, readFileSync, readlinkSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { io } from "socket.io-client";
import { starling } from "../../support/cluster.mjs";
import { reserveBlock } from "../../support/ports.mjs";
import { freshFolder } from "../../support/scratch.mjs";
import { until } from "../../support/wait.mjs";

const WAIT_MS = 90_000;
export const inPackage = (relative) => fileURLToPath(new URL(`../../../worker/js/${relative}`, import.meta.url));

/** A CommonJS chat that knows nothing of Starling. `extra` runs before it listens on the fixed `port`. */
export const chat = (version, port, extra = "") => `
const app = require("express")();
app.get("/", (_, response) => response.send("version ${version}"));
app.get("/chat", (_, response) => response.send(${JSON.stringify(
  `<title>${version}</title><ul></ul><script src="/socket.io/socket.io.js"></script><script>
  window.socket = io().on("said", (text) => document.querySelector("ul").insertAdjacentHTML("beforeend", "<li>" + text));
  </script>`,
)}));
app.post("/say/:text", ({ params }, response) => setTimeout(() => response.send(io.emit("said", params.text)), 200));
${extra}
const server = app.listen(${port}, () => console.log("started ${version} as " + process.pid));
const io = require("socket.io")(server);
io.on("connection", (socket) => socket.emit("hello", ${version}) && socket.on("say", (text) => io.emit("said", text)));`;

/** A plain server that greets each client with its process id. `extra` can use `app`, `http`, `io`, `fs` and `log`. */
export const server = (extra = "") => `
const fs = require("fs"), app = require("express")(), http = require("http").createServer(app), io = require("socket.io")(http);
const log = (text) => void fs.writeSync(1, "> " + text + "\\n");
app.get("/", (_, response) => response.send("page"));
io.on("connection", (socket) => socket.emit("hello", process.pid));
${extra}
http.listen(process.env.PORT, "127.0.0.1");`;

const environment = (variables) => ({ ...process.env, npm_config_update_notifier: "false", ...variables });

export class Application {
  folder = freshFolder();
  output = "";
  #clients = [];

  /** `port` has 98 free ones above it. The application is killed after `test`, if that is given. */
  static async create(test) {
    const [port] = await reserveBlock();
    const application = Object.assign(new Application(), { port, url: `http://127.0.0.1:${port}` });
    const packages = join(application.folder, "node_modules");
    mkdirSync(packages);
    symlinkSync(inPackage(""), join(packages, "starling-worker"));
    for (const name of ["socket.io", "express"]) symlinkSync(inPackage(`node_modules/${name}`), join(packages, name));
    test?.after(() => application.kill());
    return application;
  }

  /** What the processes have passed to `log`. */
  get log() {
    return [...this.output.matchAll(/^> (.*)/gm)].map(([, text]) => text);
  }

  get admin() {
    return ["--admin", `http://127.0.0.1:${this.port + 1}`];
  }

  write(name, text) {
    writeFileSync(join(this.folder, name), text);
  }

  /**
   * Runs `starling start` with the arguments `words`. PORT is `this.port`, and the admin API is on the next port and
   * needs no key. The result's `exited` resolves to the exit code.
   */
  start(words, variables = {}, { launcher = [], cwd } = {}) {
    const ports = { PORT: this.port, STARLING_SERVER__ADMIN_LISTEN: `127.0.0.1:${this.port + 1}`, STARLING_ADMIN__OPEN: "true" };
    return this.spawn([...launcher, starling(), "start", ...words], { ...ports, ...variables }, cwd);
  }

  /** As `start`, for a whole command line. */
  spawn([program, ...words], variables, cwd = this.folder) {
    this.child = spawn(program, words, { cwd, env: environment({ XDG_STATE_HOME: `${this.folder}-state`, ...variables }) });
    for (const stream of [this.child.stdout, this.child.stderr]) stream.on("data", (text) => (this.output += text));
    this.exited = once(this.child, "close").then(([code]) => code);
    return this;
  }

  async stop() {
    this.child.kill("SIGTERM");
    assert.equal(await this.exited, 0, this.output);
  }

  until(condition) {
    return until(condition, WAIT_MS, () => `${condition} in\n${this.output.slice(-10_000)}`);
  }

  /** Waits until this many processes have begun to serve since the start. */
  serving(count = 1) {
    return this.until(() => {
      if (this.child.exitCode !== null) throw new Error(`starling has ended:\n${this.output}`);
      return this.output.split("the application serves").length > count;
    });
  }

  /** Resolves to the exit code and the output of `starling reload`. */
  reload(...flags) {
    const timeout = flags.includes("--timeout") ? [] : ["--timeout", WAIT_MS / 1000];
    return this.command(["reload", ...this.admin, ...timeout, ...flags]);
  }

  /** Resolves to the output of a `restart` or a `reload` that must succeed. With `cwd` it has no `--admin`. */
  async deploy(verb, flags = [], options = {}) {
    const target = options.cwd ? [] : this.admin;
    const { code, output } = await this.command([verb, ...target, "--timeout", WAIT_MS / 1000, ...flags], options);
    assert.equal(code, 0, output + this.output);
    return output;
  }

  /** Resolves to the exit code and the output of a command of `starling`. */
  async command(words, { cwd = this.folder, variables } = {}) {
    const child = spawn(starling(), words, { cwd, env: environment(variables) });
    let output = "";
    for (const stream of [child.stdout, child.stderr]) stream.on("data", (text) => (output += text));
    const [code] = await once(child, "close");
    return { code, output };
  }

  async page(path = "/", options = {}) {
    const response = await fetch(this.url + path, options);
    return `${response.status} ${await response.text()}`;
  }

  /** A client that records the first argument of its events by name in `seen`. */
  client(options = {}) {
    const socket = io(this.url, { forceNew: true, reconnectionDelay: 50, reconnectionDelayMax: 500, ...options });
    socket.seen = { hello: [], said: [], disconnect: [] };
    for (const [name, values] of Object.entries(socket.seen)) socket.on(name, (value) => values.push(value));
    this.#clients.push(socket);
    return socket;
  }

  /** The ids of the processes that run in the folder. */
  processes() {
    const isHere = (pid) => {
      try {
        return readlinkSync(`/proc/${pid}/cwd`) === this.folder && readFileSync(`/proc/${pid}/cmdline`).length > 0;
      } catch {
        return false;
      }
    };
    return readdirSync("/proc").map(Number).filter(isHere);
  }

  /** Kills `starling`, and fails unless all its processes end with it. */
  async kill() {
    for (const socket of this.#clients) socket.disconnect();
    this.child?.kill("SIGKILL");
    await this.until(() => this.processes().length === 0);
  }
}
