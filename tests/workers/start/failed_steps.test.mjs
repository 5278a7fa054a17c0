// After an error in any step of the worker's start, a Node.js application serves as a stock server with its guards.

import { describe, test } from "node:test";
import { inPackage } from "./harness.mjs";
import { assertGuardedStock, GUARDED, startWithFault } from "./faults.mjs";

/** In the order of the start. */
const FAULTS = [
  "preload/site",
  "preload/launchers keepPreload",
  "preload/attachments Attachments.add",
  "preload/binding Binding.park",
  "preload/obstacles obstacleInSocketIo",
  "preload/requests Requests.listen",
  "preload/visitors receiveVisitors",
  "worker",
  "link/address seedsOf",
  "hosts/socket_io redirectBoundHandlers",
  "hosts/socket_io overrideAdmission",
  "adapter/adapter servePeers",
  "preload/stop Stopper",
  "preload/options settingsOf",
  "link/connector Connector.connect",
  "settings differences",
];

const load = (name) => `require(${JSON.stringify(inPackage(`node_modules/${name}`))})`;
const forked = (primary, child) => `
  const [cluster, sticky] = [require("cluster"), ${load("@socket.io/sticky")}];
  if (cluster.isPrimary) { ${primary}; cluster.fork(); cluster.fork(); } else { ${GUARDED} addGuards(); ${child} }`;

const SHAPES = {
  "the children of a cluster": forked("", "server.listen(PORT);"),
  "the children of a sticky cluster": forked(
    `const front = require("http").createServer();
     sticky.setupMaster(front); cluster.setupPrimary({ serialization: "advanced" }); front.listen(PORT)`,
    "sticky.setupWorker(io);",
  ),
  "an application with an adapter": `${GUARDED}
    io.adapter(class Own extends ${load("socket.io-adapter")}.Adapter {}); addGuards(); server.listen(PORT);`,
};

describe("a stock server follows an error in", { concurrency: 3 }, () => {
  for (const FAULT of FAULTS) {
    test(FAULT, async (t) => {
      await assertGuardedStock(await startWithFault(t, `${GUARDED} addGuards(); server.listen(PORT);`, { FAULT }));
    });
  }

  for (const [name, source] of Object.entries(SHAPES)) {
    test(name, async (t) => assertGuardedStock(await startWithFault(t, source, { FAULT: "settings differences" })));
  }
});
