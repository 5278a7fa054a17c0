// Leaves all servers of a process as they are, because its Node.js lacks what the preload needs to move a listener.

import { Server } from "node:net";
import { exitWith } from "../errors.js";
import { addressIn, type Listen, stockListen } from "./binding.js";
import type { Claim } from "./claim.js";
import type { Requests } from "./requests.js";

/** Reports `reason` when the first server listens, so that a launcher or a build tool reports nothing. */
export function leaveAsStock(reason: string, env: NodeJS.ProcessEnv, claim: Claim, requests: Requests): void {
  /** The node holds the port of the previous process until it has the report. */
  let heldPort = Number(env.STARLING_RUN_OWN_PORT) || undefined;
  const report = async () => {
    if (await claim.request({ strength: "guess" })) await requests.stock(reason);
    heldPort = undefined;
  };
  let reported: Promise<void> | undefined;
  (Server.prototype as { listen: Listen }).listen = function (...args) {
    reported ??= report();
    if (addressIn(args).port !== heldPort) return stockListen.apply(this, args);
    reported.then(() => stockListen.apply(this, args)).catch(exitWith);
    return this;
  };
}
