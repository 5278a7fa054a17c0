// An application with the documented lines behind one node. The node forwards its pages to the balancer of its processes.

import { appendFileSync } from "node:fs";
import { join } from "node:path";
import { Node, freePorts, starling } from "../../support/cluster.mjs";
import { APPLICATIONS } from "../catalog.mjs";
import { Admin } from "./admin.mjs";
import { Deployment } from "./stock.mjs";

/** @type {import("../trial.mjs").StartSite} */
export async function start(trial) {
  const [deployment, [ports]] = [await Deployment.create(trial), await freePorts(1)];
  const flags = ["--node", "gw-0", "--data-dir", join(trial.dir, "node"), "--listen", `127.0.0.1:${ports.client}`];
  flags.push("--admin-listen", `127.0.0.1:${ports.admin}`, "--mesh-listen", `127.0.0.1:${ports.mesh}`);
  const settings = { STARLING_WORKERS__ENABLED: "true", STARLING_SERVER__UPSTREAM: deployment.url, ...APPLICATIONS[trial.application].settings };
  const node = new Node("the node", flags, ports, settings, starling());
  const admin = new Admin(node.admin);
  const options = { url: node.admin, ...(trial.level !== "default" && { [trial.level]: true }) };

  function startNode() {
    const ready = node.start();
    for (const stream of [node.child.stdout, node.child.stderr]) stream.on("data", (text) => appendFileSync(join(trial.dir, "node.log"), text));
    return ready;
  }
  const linked = (except) => deployment.current.until(() => admin.hasWorkerExcept(except), "the worker to link");
  async function startWorker() {
    const others = await admin.workerIds();
    await deployment.start({ WORKER_OPTIONS: JSON.stringify(options) });
    await linked(others);
  }

  await startNode();
  await startWorker();
  return {
    url: node.url,
    admin,
    faults: {
      async deploy() {
        const old = deployment.current;
        await startWorker();
        await old.stop();
      },
      async kill() {
        await deployment.current.kill();
        await startWorker();
      },
      async restart() {
        await node.stop();
        await startNode();
        await linked([]);
      },
    },
  };
}
