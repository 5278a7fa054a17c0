// With `--recover`, a rolling deploy loses nothing, whatever the application does at SIGTERM.

import assert from "node:assert/strict";
import { once } from "node:events";
import { connect } from "node:net";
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

    await service.add();
    const { hostname, port } = new URL(instances[0].url);
    const idle = connect(Number(port), hostname);
    idle.write("GET / HTTP/1.1\r\nHost: chat\r\n\r\n");
    await once(idle, "data");
    const outputAtClose = once(idle, "close").then(() => instances[0].program.output);
    await service.stop(instances[0]);
    assert.doesNotMatch(await outputAtClose, /stopping with/, "an idle HTTP connection closes before the signal");
    for (const instance of instances.slice(1)) await service.replace(instance);
    load.quiet();
    await load.served();
    assert.deepEqual(await load.verify(), []);
    for (const { program } of instances.slice(0, 2)) assert.match(program.output, /stopping with [1-9]\d* sockets/);
  });
}
