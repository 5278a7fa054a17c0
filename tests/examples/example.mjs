// Runs a copy of an example with the commands of its README. Each block of commands is one terminal.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { cpSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { basename, delimiter, dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { Admin } from "../apps/sites/admin.mjs";
import { starling } from "../support/cluster.mjs";
import { reserveBlock } from "../support/ports.mjs";
import { until } from "../support/wait.mjs";

/** How long a build, a start or a deploy may take. It is long, because the machine may be busy. */
const WAIT_MS = 600_000;
/** The commands that the shared installation replaces. */
const INSTALLS = /^(npm install|python3 -m venv .*|\. \.venv\/bin\/activate|pip install -r requirements\.txt)$/gm;
const DEPLOY = /starling (restart|reload)/;
/** What a run by hand leaves in an example's folder. */
const LEFTOVERS = ["node_modules", "package-lock.json", ".venv", ".next", "dist", "starling-data", "cluster.secret"];

export const pathOf = (/** @type {string} */ relative) => fileURLToPath(new URL(relative, import.meta.url));

/** Copies the examples and the built worker package to where the shared packages are found. */
export function copyExamples() {
  const worker = pathOf("node_modules/starling-worker");
  for (const folder of [pathOf("target"), worker]) rmSync(folder, { recursive: true, force: true });
  cpSync(pathOf("../../examples"), pathOf("target"), { recursive: true, filter: (path) => !LEFTOVERS.includes(basename(path)) });
  for (const name of ["package.json", "dist"]) cpSync(pathOf(`../../worker/js/${name}`), join(worker, name), { recursive: true });
  // Python then reads the package's .pth file, as after `pip install`.
  writeFileSync(pathOf("target/sitecustomize.py"), `import site; site.addsitedir(${JSON.stringify(pathOf("../../worker/python"))})`);
}

/** @type {Set<import("node:child_process").ChildProcess>} The leaders of the process groups that still run. */
const shells = new Set();
process.once("exit", () => shells.forEach(killGroup));
for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => process.exit(1));

/** The processes of an application end with `starling`. */
function killGroup(/** @type {import("node:child_process").ChildProcess} */ shell) {
  if (shells.delete(shell)) process.kill(-shell.pid, "SIGKILL");
}

export class Example {
  /** The output of all terminals. */
  #output = "";
  #blocks;
  #env;
  /** @type {import("node:child_process").ChildProcess[]} */
  #servers = [];

  /**
   * Starts an example, and stops it after the test.
   *
   * @param {import("node:test").TestContext} test
   * @param {string} name
   * @param {{redis?: boolean}} [needs]
   */
  static async start(test, name, { redis = false } = {}) {
    const example = new Example(name, await reserveBlock());
    test.after(() => example.#servers.forEach(killGroup));
    if (redis) {
      example.#serve(`redis-server --bind 127.0.0.1 --port ${new URL(example.#env.REDIS_URL).port} --save ""`);
      await example.until(() => example.#output.includes("Ready to accept connections"));
    }
    const [application, ...jobs] = example.#blocks.filter((block) => !DEPLOY.test(block));
    example.#serve(application);
    const workers = Number(/--workers (\d+)/.exec(application)?.[1] ?? 1);
    await example.until(() => example.#output.split("the application serves").length > workers);
    for (const job of jobs) example.#serve(job);
    return example;
  }

  /**
   * @param {string} name
   * @param {number[]} ports
   */
  constructor(name, [port, adminPort, meshPort, ...spare]) {
    this.folder = pathOf(`target/${name}`);
    this.url = `http://127.0.0.1:${port}`;
    this.admin = new Admin(`http://127.0.0.1:${adminPort}`);
    this.#blocks = [...readFileSync(join(this.folder, "README.md"), "utf8").matchAll(/^```sh\n([^]*?)^```$/gm)].map(([, block]) =>
      block
        .replace(INSTALLS, "")
        .replace("3000", String(port))
        .replace("STARLING_CLUSTER=127.0.0.1", `$&:${meshPort} STARLING_CLUSTER__MESH_LISTEN=127.0.0.1:${meshPort}`)
        .replace(DEPLOY, `$& --timeout ${WAIT_MS / 1000}`),
    );
    assert.ok(process.env.EXAMPLES_PYTHON, "set EXAMPLES_PYTHON to the interpreter of an environment with requirements.txt");
    this.#env = {
      ...process.env,
      PATH: [dirname(starling()), dirname(process.env.EXAMPLES_PYTHON), process.env.PATH].join(delimiter),
      PORT: String(port),
      STARLING_SERVER__ADMIN_LISTEN: `127.0.0.1:${adminPort}`,
      STARLING_ADMIN__OPEN: "true",
      PYTHONPATH: [pathOf("target"), pathOf("../../worker/python/src")].join(delimiter),
      PYTHONDONTWRITEBYTECODE: "1",
      REDIS_URL: `redis://127.0.0.1:${spare.at(-1)}`,
      GUNICORN_CMD_ARGS: "--no-control-socket",
      // Next.js would take the outermost folder with a lock file, which is `tests`, as its root.
      NEXT_PRIVATE_OUTPUT_TRACE_ROOT: dirname(pathOf("package.json")),
      NEXT_TELEMETRY_DISABLED: "1",
      npm_config_update_notifier: "false",
    };
  }

  get output() {
    return this.#output;
  }

  /** Runs the README's block with the deploy command, and fails unless it succeeds. */
  async deploy() {
    const shell = this.#run(this.#blocks.find((block) => DEPLOY.test(block)));
    await this.until(() => !shells.has(shell));
    assert.equal(shell.exitCode, 0, this.#explained(`the deploy has ended with ${shell.signalCode ?? shell.exitCode}`));
  }

  /** Waits for a condition, and fails if a server ends first. */
  until(/** @type {() => unknown} */ holds, /** @type {() => string} */ what = () => String(holds)) {
    const holdsWhileServing = () => {
      const ended = this.#servers.find((shell) => !shells.has(shell));
      if (ended) assert.fail(this.#explained(`${JSON.stringify(ended.spawnargs.at(-1).trim().split("\n").at(-1))} has ended with ${ended.signalCode ?? ended.exitCode}`));
      return holds();
    };
    return until(holdsWhileServing, WAIT_MS, () => this.#explained(what()));
  }

  /**
   * Appends the example's output to a failure message. Its last lines come first, because a test summary shows only the
   * start of an error.
   */
  #explained(/** @type {string} */ failure) {
    return [failure, ...this.#output.trimEnd().split("\n").slice(-8), "The whole output:", this.#output].join("\n");
  }

  #serve(/** @type {string} */ commands) {
    this.#servers.push(this.#run(commands));
  }

  #run(/** @type {string} */ commands) {
    const shell = spawn("bash", ["-ec", commands], { cwd: this.folder, env: this.#env, stdio: ["ignore", "pipe", "pipe"], detached: true });
    for (const stream of [shell.stdout, shell.stderr]) stream.on("data", (text) => (this.#output += text));
    shells.add(shell.once("exit", () => shells.delete(shell)));
    return shell;
  }
}
