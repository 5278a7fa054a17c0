// An application without Starling: one process behind a balancer.

import { leastconn } from "../../support/leastconn.mjs";
import { freePort } from "../../support/ports.mjs";
import { Program } from "./program.mjs";

/** The processes of an application. The balancer sends new connections to the newest that serves. */
export class Deployment {
  #trial;
  #targets;
  #current;
  /** The balancer's address. */
  url;

  /** @param {import("../trial.mjs").Trial} trial */
  static async create(trial) {
    const deployment = new Deployment();
    deployment.#trial = trial;
    // Until the first process serves, the balancer's connections are refused.
    deployment.#targets = [{ url: `http://127.0.0.1:${await freePort()}` }];
    deployment.url = (await leastconn(deployment.#targets)).url;
    return deployment;
  }

  /** @returns {Program} */
  get current() {
    return this.#current;
  }

  /** @param {Record<string, string>} [env] */
  async start(env) {
    const port = await freePort();
    const [program, url] = [new Program(this.#trial, { port, env }), `http://127.0.0.1:${port}`];
    await program.serves(url);
    this.#targets[0] = { url };
    this.#current = program;
  }
}

/** @type {import("../trial.mjs").StartSite} */
export async function start(trial) {
  const deployment = await Deployment.create(trial);
  await deployment.start();
  return {
    url: deployment.url,
    faults: {
      async deploy() {
        const old = deployment.current;
        await deployment.start();
        await old.stop();
      },
      async kill() {
        await deployment.current.kill();
        await deployment.start();
      },
      async restart() {
        await deployment.current.stop();
        await deployment.start();
      },
    },
  };
}
