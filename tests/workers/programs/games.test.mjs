// Compares a few generated programs with games in memory, on a cluster and on one stock process. `cargo xtask trial
// programs` runs many more.

import assert from "node:assert/strict";
import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { LANGUAGES } from "../../support/service/service.mjs";
import { compareGames, gamePrograms } from "./games.mjs";

await isolate();

for (const [number, language] of LANGUAGES.entries()) {
  test(`${language}: games on several processes behave as on one, through moves, a lingering deploy and a crash`, async () => {
    // A lingering process crashes in one language, and an active one in the other.
    const { differences, totals } = await compareGames(language, await gamePrograms(1, 12), 2 * number);
    assert.ok(differences.length === 0, differences.join("\n\n"));
    for (const [name, count] of Object.entries(totals)) assert.ok(count > 0, `the count of "${name}" is 0`);
  });
}
