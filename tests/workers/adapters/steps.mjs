// Checks that each two neighbouring steps from stock servers to a cluster without an adapter work side by side.

import assert from "node:assert/strict";
import { checkInstances } from "./operations.mjs";

/**
 * @param {import("../../support/service/service.mjs").Service} service @param {string[]} modes those after `stock`
 * @param {(pair: import("./clients.mjs").Instance[], mode: string) => Promise<void>} [checkMore] receives the old and the new instance
 */
export async function checkSteps(service, modes, checkMore) {
  let old = await service.add({ mode: "stock" });
  for (const mode of modes) {
    const next = await service.add({ mode });
    await checkInstances([old, next]);
    await checkMore?.([old, next], mode);
    assert.doesNotMatch(next.program.output, /StarlingWarning/);
    assert.equal(await service.stop(old), 0);
    old = next;
  }
}
