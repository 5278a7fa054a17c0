// Runs an unedited application under `starling start`, and provides the faults that a trial injects. The fault named
// `restart` stops and starts the whole instance, including the node.

import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { starling } from "../../support/cluster.mjs";
import { installed } from "../../support/installed.mjs";
import { reserveBlock } from "../../support/ports.mjs";
import { Admin } from "./admin.mjs";
import { PROCESS_MS, Program } from "./program.mjs";

/** @type {import("../trial.mjs").StartSite} */
export async function start(trial) {
  const [port, adminPort] = await reserveBlock();
  const [url, adminUrl] = [`http://127.0.0.1:${port}`, `http://127.0.0.1:${adminPort}`];
  const admin = new Admin(adminUrl);
  const flags = [...(trial.level === "default" ? [] : [`--${trial.level}`]), "--"];
  const env = { STARLING_SERVER__ADMIN_LISTEN: `127.0.0.1:${adminPort}`, STARLING_ADMIN__OPEN: "true", PYTHONPATH: undefined };
  const options = { port, launcher: [installed(), "start", ...flags], env };
  /** @type {Program} */
  let run;

  async function serves(except) {
    await run.serves(url);
    await run.until(() => admin.hasWorkerExcept(except), "a new worker to link");
  }
  async function launch() {
    run = new Program(trial, options);
    await serves([]);
  }

  await launch();
  return {
    url,
    admin,
    faults: {
      deploy: () => promisify(execFile)(starling(), ["restart", "--admin", adminUrl, "--timeout", String(PROCESS_MS / 1000)]),
      async kill() {
        // A worker's name is its host and its process id.
        const [{ id, name }] = (await admin.report()).workers;
        process.kill(Number(/[:-]([1-9]\d*)$/.exec(name)[1]), "SIGKILL");
        await serves([id]);
      },
      async restart() {
        await run.stop();
        await launch();
      },
    },
  };
}
