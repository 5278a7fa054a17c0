// The module that the supervisor loads into every Node.js process of an application, with `--require`.
//
// Invariant: this file and its two imports also run on Node.js 12, so they use no `?.`, `??` or `node:`.

import { Server } from "net";
import { failureOf, leaveAsStock, missingPermissions } from "./preload/stock_process.js";
import { refuseOldSupervisor } from "./preload/supervisor_version.js";

function install(): void {
  refuseOldSupervisor();
  const { listen } = Server.prototype;
  try {
    // eslint-disable-next-line @typescript-eslint/no-require-imports -- The error of an import could not be caught.
    require("./preload/install.js");
  } catch (error) {
    Server.prototype.listen = listen;
    leaveAsStock(failureOf(error));
  }
}

const missing = missingPermissions();
if (missing.length === 0) install();
// Without these two permissions, the preload cannot even reach the supervisor.
else if (!missing.includes("--allow-env") && !missing.includes("--allow-net"))
  leaveAsStock(`it runs on Deno without ${missing.join(" and ")}, which a worker needs`);
