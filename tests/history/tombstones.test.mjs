// Earlier releases deleted a room's history with a tombstone in `forgotten.json`, and left its messages in the store.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { call, items, publish, values, WAIT_MS } from "../support/api.mjs";
import { connect, freshRoom, join } from "../support/client.mjs";
import { clusterFor } from "../support/configured.mjs";
import { dataDir, filesWith } from "../support/stored_files.mjs";
import { until } from "../support/wait.mjs";

for (const size of [1, 3]) {
  test(`a tombstone on one disk hides and erases the older messages in a cluster of ${size}`, async (t) => {
    const [{ nodes }, room, other] = [await clusterFor(t, size), freshRoom(), freshRoom()];
    const [{ epoch }] = await publish(nodes[0], room, ["secret 0", "secret 1"]);
    await publish(nodes[0], other, ["other"]);
    const deletedBefore = (await items(nodes[0], room)).at(-1).time_ms + 1;
    await until(() => Date.now() > deletedBefore, WAIT_MS, () => "a later time");
    await publish(nodes[0], room, ["later"]);
    await nodes[0].stop();
    const hasSecret = () => nodes.some((node) => filesWith(node, "secret").length > 0);
    await until(hasSecret, WAIT_MS, () => "the messages on a disk");

    writeFileSync(path.join(dataDir(nodes[0]), "forgotten.json"), JSON.stringify([["/", room, deletedBefore]]));
    await nodes[0].start();
    for (const node of nodes) {
      await until(async () => (await call(node, `rooms/${room}/history`)).epoch !== epoch, WAIT_MS, () => "a new epoch");
    }
    for (const node of nodes) {
      assert.deepEqual([await values(node, room), await values(node, other)], [["later"], ["other"]]);
      const { history } = await join(await connect(node.url), room, { history: { last: 10 } });
      assert.deepEqual(history.map(({ args }) => args), [["later"]]);
    }
    await until(() => !hasSecret(), WAIT_MS, () => "the erasure");
  });
}
