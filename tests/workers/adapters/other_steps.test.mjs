// The steps away from the Postgres, sharded and Streams adapters.

import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { createService } from "./backends.mjs";
import { checkSteps } from "./steps.mjs";

await isolate();

for (const ADAPTER of ["postgres", "sharded", "streams"]) {
  test(`no step away from the ${ADAPTER} adapter loses or repeats an operation`, async (t) => {
    const { service } = await createService(t, { ADAPTER });
    await checkSteps(service, ["cluster", "listen", "replace"]);
  });
}
