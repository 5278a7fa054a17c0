// An empty folder in which a user without Rust installs the packages of the folder `PACKAGES`.

import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { existsSync, readdirSync } from "node:fs";
import { delimiter, join, resolve } from "node:path";
import { text } from "node:stream/consumers";
import { Application } from "../workers/start/harness.mjs";
import { reserveBlock } from "../support/ports.mjs";

export const PACKAGES = resolve(process.env.PACKAGES);

/**
 * The packed npm packages for the server and the worker, as paths by package name.
 * @type {Record<string, string>}
 */
export const tarballs = Object.fromEntries(
  readdirSync(PACKAGES).flatMap((file) => {
    const name = /^(starling-(?:worker|gateway.*?))-\d.*\.tgz$/.exec(file)?.[1];
    return name ? [[name, join(PACKAGES, file)]] : [];
  }),
);

/** A folder that has both Rust and Node.js, such as `/usr/bin`, must stay. */
const isRustFolder = (folder) => existsSync(join(folder, "cargo")) && !existsSync(join(folder, "node"));
const PATH = process.env.PATH.split(delimiter).filter((folder) => !isRustFolder(folder)).join(delimiter);
/**
 * Settings for npm. `prefer_online` is needed because npm caches a package's versions in two forms, and a stale one can
 * lack the version in a lockfile.
 */
const npm = { npm_config_audit: "false", npm_config_update_notifier: "false", npm_config_prefer_online: "true" };
const env = { ...process.env, ...npm, PACKAGES, PATH };

export class Project extends Application {
  /** @returns {Promise<Project>} */
  static async create() {
    const [port] = await reserveBlock();
    return Object.assign(new Project(), { port, url: `http://127.0.0.1:${port}` });
  }

  /**
   * Runs a command to its end.
   * @param {string[]} command
   * @returns {Promise<{code: number | null, output: string}>}
   */
  async run([program, ...words]) {
    const child = spawn(program, words, { cwd: this.folder, env, stdio: ["ignore", "pipe", "pipe"] });
    const [[code], ...streams] = await Promise.all([once(child, "close"), text(child.stdout), text(child.stderr)]);
    return { code, output: streams.join("") };
  }

  /**
   * Runs a command that must succeed.
   * @param {...string} command
   */
  async check(...command) {
    const { code, output } = await this.run(command);
    assert.equal(code, 0, `${command.join(" ")}\n${output}${this.output}`);
  }

  /**
   * Starts Starling in its own process group, as a shell does, and waits until the application serves.
   * @param {string[]} starling The words that start `starling`.
   * @param {string[]} application
   */
  async serve([program, ...words], application) {
    const all = [...words, "start", "--", ...application];
    this.output = "";
    this.child = spawn(program, all, { cwd: this.folder, env, detached: true });
    for (const stream of [this.child.stdout, this.child.stderr]) stream.on("data", (line) => (this.output += line));
    this.exited = once(this.child, "close");
    await this.serving();
  }

  /**
   * Signals the process group, as a terminal does.
   * @param {string} signal
   */
  signalGroup(signal) {
    process.kill(-this.child.pid, signal);
  }

  /**
   * macOS has no `/proc`.
   * @returns {number[]}
   */
  processes() {
    if (process.platform === "linux") return super.processes();
    const { stdout } = spawnSync("lsof", ["-t", "-a", "-d", "cwd", "--", this.folder], { encoding: "utf8" });
    return stdout.split("\n").filter(Boolean).map(Number);
  }

  /** Also kills what npx or pnpm has started. */
  kill() {
    if (this.child?.exitCode === null && this.child.signalCode === null) this.signalGroup("SIGKILL");
    return super.kill();
  }
}
