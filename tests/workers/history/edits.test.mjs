// Edits of stored events, and the history files of a cluster that also stores events for recovery.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, test } from "node:test";
import { history, restore } from "../../support/backup.mjs";
import { freshFolder } from "../../support/scratch.mjs";
import { dataDir } from "../../support/stored_files.mjs";
import * as harness from "../../support/workers/harness.mjs";

const { connectTo, eventually, next, post, range, received } = harness;

describe("stored events", () => {
  const nodes = harness.sharedNodes(1);
  const start = () => harness.startWorker(nodes, undefined, { server: { connectionStateRecovery: {} } });

  test("late joiners and recovered clients get the edited history", async () => {
    const [worker, room] = [await start(), "chat:edits"];
    const { io, starling } = worker;
    const away = [await connectTo(worker, nodes[0]), await connectTo(worker, nodes[0])];
    await starling.join(away[0][1], room, { last: 0 });
    for (const [client, socket] of away) {
      await Promise.all([next(client, "hello"), socket.emit("hello")]);
      await Promise.all([next(socket, "disconnect"), client.io.engine.close()]);
    }
    io.in(away[1][1].id).socketsJoin(room);
    for (const n of range(4)) io.to(room).emit("n", n);
    const { epoch, events } = await starling.history(room, { last: 4 });
    const at = (n) => ({ epoch, offset: events[n].offset });
    const edits = [
      starling.replace(room, at(0), "n", "first"),
      starling.replace(room, at(0), "n", Buffer.from("second")),
      starling.remove(room, at(2)),
      starling.replace(room, at(2), "n", "too late"),
    ];
    assert.deepEqual(await Promise.all(edits), [true, true, true, false]);
    await assert.rejects(starling.remove(room, { epoch, offset: -1 }), { code: "invalid_argument" });
    await assert.rejects(starling.replace(room, at(1), "disconnect"), /reserved/);
    await assert.rejects(starling.replace(room, at(1), {}), /bad_request/);

    const [late, socket] = await connectTo(worker, nodes[0]);
    assert.equal((await starling.join(socket, room, { last: 3 })).count, 3);
    for (const client of [late, ...away.map(([each]) => each.connect())]) {
      await eventually(() => received(client, "n").includes(3));
      assert.deepEqual(received(client, "n"), [Buffer.from("second"), 1, 3]);
    }
  });

  test("events for a namespace or a socket id are exported and imported, but not backed up or restored", async () => {
    const [[node], worker, folder] = [nodes, await start(), freshFolder()];
    const [{ id }] = await connectTo(worker, node);
    for (const room of ["chat:kept", id, undefined]) await post(node, "publish", { room, event: "mark" });
    const [backup, exported] = [join(folder, "backup"), join(folder, "export")];
    const lines = (file) => readFileSync(file, "utf8").trim().split("\n").map(JSON.parse);
    const marked = (file) => lines(file).flatMap(({ event, room }) => (event === "mark" ? [room] : []));
    await history("backup", backup, "--admin", node.admin);
    assert.deepEqual(marked(backup), ["chat:kept"]);
    assert.ok(lines(backup).every(({ room }) => room === undefined || room.startsWith("chat:")));

    await worker.starling.close({ window: 0 });
    await node.stop();
    const { messages } = await history("export", exported, "--data-dir", dataDir(node));
    assert.deepEqual(marked(exported).sort(), ["", "chat:kept", id].sort());
    assert.equal((await history("import", exported, "--data-dir", join(folder, "imported"))).messages, messages);
    await node.start();
    assert.equal((await restore(node, exported)).added, 0);
  });
});
