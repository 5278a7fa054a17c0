// An adapter's own connection state recovery keeps working, and never reports a session with a gap as recovered.

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { createService } from "./backends.mjs";
import { becomes, clientOf } from "./clients.mjs";
import { received } from "./operations.mjs";

await isolate();

/**
 * Cuts a client off while `meanwhile` runs, and connects it again.
 * @param {import("./clients.mjs").Client} client @param {import("./clients.mjs").Instance[]} route from and to
 * @param {() => Promise<unknown>} meanwhile
 */
async function interrupt(client, [from, to], meanwhile) {
  const { id } = client;
  await client.call("emit", id, "with an offset");
  await received([client], "with an offset");
  const departures = () => from.program.output.split(`${id} has left`).length;
  const before = departures();
  client.io.engine.close();
  await becomes(departures, before + 1);
  await meanwhile();
  client.io.uri = to.url;
  await once(client.connect(), "connect");
}

for (const STYLE of ["call", "late"]) {
  test(`the Streams adapter recovers its sessions between a stock instance and a kept one: ${STYLE}`, async (t) => {
    const { service } = await createService(t, { ADAPTER: "streams", RECOVERY: "1" });
    const [stock, kept] = await Promise.all([service.add({ mode: "stock" }), service.add({ mode: "keep", env: { STYLE } })]);
    if (STYLE === "late") await (await clientOf(kept)).call("setAdapter");
    const [sender, client] = [await clientOf(stock), await clientOf(kept)];
    const { id } = client;
    for (const route of [[kept, stock], [stock, kept], [kept, kept]]) {
      await interrupt(client, route, async () => {
        await sender.call("emit", "all", "missed");
        await received([sender], "missed");
      });
      assert.deepEqual([client.recovered, client.id], [true, id]);
      await received([client], "missed");
      assert.equal(await client.call("ack"), id);
      await client.call("others", "not for the sender");
      await received([sender], "not for the sender");
    }
  });
}

test("a session does not count as recovered if it has missed a broadcast that took the other way", async (t) => {
  const { service } = await createService(t, { ADAPTER: "streams", RECOVERY: "1" });
  const [kept, listening] = [await service.add({ mode: "cluster" }), await service.add({ mode: "listen" })];
  for (const [source, target] of [[listening, listening], [listening, kept], [kept, listening]]) {
    const [sender, client, witness] = [await clientOf(source), await clientOf(target), await clientOf(target)];
    await becomes(() => sender.call("serverCount"), 2);
    await interrupt(client, [target, target], async () => {
      await sender.call("emit", "all", "missed");
      await received([witness], "missed");
    });
    assert.equal(client.recovered, source === target);
    if (client.recovered) await received([client], "missed");
  }
});
