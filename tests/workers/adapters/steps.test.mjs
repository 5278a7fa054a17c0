// The steps away from the Redis adapter, with a job and a dynamic namespace.

import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { createService } from "./backends.mjs";
import { checkInstances, checkJob } from "./operations.mjs";
import { checkSteps } from "./steps.mjs";

await isolate();

test("no step away from the redis adapter loses or repeats an operation", async (t) => {
  const { service, job } = await createService(t, { ADAPTER: "redis" });
  await checkSteps(service, ["keep", "cluster", "listen", "replace"], async (pair, mode) => {
    await checkInstances(pair.toReversed(), { namespace: "/team-1" });
    if (mode !== "replace") await checkJob(job, pair);
  });
});
