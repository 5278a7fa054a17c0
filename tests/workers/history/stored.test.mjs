// `starling.stored` in a namespace that syncs before the acknowledgement.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { VolatileDisks } from "../../support/volatile_disk.mjs";
import { connectTo, defer, next, sharedNodes, startWorker } from "../../support/workers/harness.mjs";

const disks = new VolatileDisks();
Object.assign(process.env, disks.environment);

describe("stored", () => {
  const nodes = sharedNodes(1, 'store.sync_namespaces = ["/"]');

  test("resolves only after the sync, and rejects if that fails or nothing is stored", async () => {
    const worker = await startWorker(nodes);
    const [client, socket] = await connectTo(worker, nodes[0]);
    const store = (room) => worker.starling.stored(() => worker.io.to(room).emit("message"));
    await assert.rejects(store("no history"), { code: "publish_failed" });
    await worker.starling.join(socket, "chat:a", { last: 1 });
    socket.on("ping", (ack) => ack());
    defer(() => disks.repair());
    disks.set("hang");
    const stored = store("chat:a");
    await next(client, "message");
    await client.emitWithAck("ping");
    assert.equal(await Promise.race([stored, "waiting"]), "waiting");
    disks.repair();
    await stored;
    disks.set("fail");
    await assert.rejects(store("chat:a"), { code: "publish_failed" });
  });
});
