// Each two neighbouring steps from stock servers to a cluster without an adapter work side by side.

import assert from "node:assert/strict";
import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { CLUSTER, KEEP, LISTEN, REPLACE, STOCK } from "./modes.mjs";
import { checkInstances, checkJob } from "./operations.mjs";
import { Service } from "./service.mjs";

await isolate();

for (const { ADAPTER, steps, hasEmitter } of [
  { ADAPTER: "redis", steps: [KEEP, CLUSTER, LISTEN, REPLACE], hasEmitter: true },
  { ADAPTER: "postgres", steps: [CLUSTER, LISTEN, REPLACE] },
  { ADAPTER: "sharded", steps: [CLUSTER, LISTEN, REPLACE] },
  { ADAPTER: "streams", steps: [CLUSTER, LISTEN, REPLACE] },
]) {
  test(`no step away from the ${ADAPTER} adapter loses or repeats an operation`, async (t) => {
    const service = await Service.create(t, { ADAPTER });
    let old = await service.add(STOCK);
    for (const step of steps) {
      const next = await service.add(step);
      await checkInstances([old, next]);
      if (ADAPTER === "redis") await checkInstances([next, old], { namespace: "/team-1" });
      if (hasEmitter && step !== REPLACE) await checkJob(service.job, [old, next]);
      assert.doesNotMatch(next.program.output, /StarlingWarning/);
      await service.stop(old);
      old = next;
    }
  });
}
