// With `--recover`, a rolling deploy loses nothing, whatever the application does at SIGTERM.

import assert from "node:assert/strict";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { Load, LOBBY } from "../../support/load/load.mjs";
import { isolate } from "../../support/machines.mjs";
import { script, Service } from "../../support/service/service.mjs";

await isolate();

const SERVER = fileURLToPath(new URL("../../instances/server", import.meta.url));

for (const language of ["node", "python"]) {
  test(`${language}: instances that have no handler, close their server, or exit lose no event`, async (t) => {
    const service = new Service({ command: script(language, SERVER), readyPath: "/", flags: ["--recover"] }, { test: t });
    const load = new Load({ recovers: true });
    service.defer(() => load.close());
    service.drain = () => load.pages.drain();
    const instances = await Promise.all(["exit", "close", ""].map((ON_SIGTERM) => service.add({ env: { ON_SIGTERM } })));
    await service.healthy();
    await service.startBalancer();
    await load.connect(service.url, 12);
    load.inTurn(20, (user) => user.request());
    load.every(200, () => load.post(service.url, LOBBY));

    await service.roll();
    load.quiet();
    await load.served();
    assert.deepEqual(await load.verify(), []);
    for (const { program } of instances.slice(0, 2)) assert.match(program.output, /stopping with [1-9]\d* sockets/);
  });
}
