// A machine that leaves the network while a job's event is in flight there, and returns.

import assert from "node:assert/strict";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { Job } from "../../support/load/job.mjs";
import { isolate } from "../../support/machines.mjs";
import { script, Service, WAIT_MS } from "../../support/service/service.mjs";
import { pause, until } from "../../support/wait.mjs";

await isolate();

const SERVER = fileURLToPath(new URL("../../instances/server", import.meta.url));

// After 42 s, the other nodes no longer wait for the feed, and fetch from a peer what they lack.
for (const awayMs of [8_000, 45_000]) {
  test(`an event that its job has repeated elsewhere closes no client after ${awayMs} ms`, async (t) => {
    const service = new Service({ command: script("node", SERVER), readyPath: "/", mode: "mesh" }, { test: t });
    const [cut, other] = await service.addMany(3);
    await service.healthy();
    const startJob = () => Job.start(service, "node", { env: { STARLING_CLUSTER: cut.machine.address } });
    const [job, near, far] = [await startJob(), [], []];
    const join = (instance, ids) => instance.connect({ auth: { rooms: ["news"] } }, (socket) => socket.on("event", (_, id) => ids.push(id)));
    await join(cut, near);
    const bystander = await join(other, far);

    await cut.machine.block("udp");
    const sent = job.send("news", ["job", 1]);
    await until(() => near.length > 0, WAIT_MS);
    await cut.machine.unplug();
    await sent;
    await pause(awayMs);
    await cut.machine.unblock();
    await cut.machine.plug();
    await service.healthy();

    await (await startJob()).send("news", ["job", 2]);
    await until(() => far.includes(2) || bystander.disconnected, WAIT_MS);
    assert.deepEqual([far, bystander.connected], [[1, 2], true]);
  });
}
