// The node measures how long packets are queued for an overloaded process, which still serves HTTP requests.

import assert from "node:assert/strict";
import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { WAIT_MS } from "../../support/service/service.mjs";
import { until } from "../../support/wait.mjs";
import { startReplicas, Users } from "./replicas.mjs";

await isolate();

for (const [language, SERVER] of [["node", "http"], ["python", "asgi"], ["python", "gevent"]]) {
  test(`${language} on ${SERVER}: a backlog is reported with the event that causes it, and an HTTP request overtakes it`, async (t) => {
    const service = await startReplicas(language, 1, { test: t, env: { SERVER } });
    const [[instance], users] = [service.instances, new Users(service)];
    await users.fill(20);
    // These users need three times the capacity of the process.
    users.keepBusy({ ms: 150 });
    const isSlow = async () => Number(/^starling_worker_wait_seconds{.*event="work"} (.+)$/m.exec(await instance.metrics())?.[1]) > 3;
    await until(isSlow, WAIT_MS, () => "the gauge to exceed 3 s");

    const last = users.all[0].socket.emitWithAck("work", 0, "").then(() => "ack", () => {});
    assert.equal(await Promise.race([last, fetch(instance.url).then((response) => response.text())]), "page");
    const { code, stdout } = await instance.command(["status"]);
    assert.match(stdout, /packets wait \d+\.\d s for the worker .*, which spends most time on the event "work"/);
    assert.equal(code, /DEGRADED: packets wait \d\d/.test(stdout) ? 4 : 0, stdout);
  });
}
