// `starling start` warns once, with the remedy, where an application's rooms do not work as its code expects.

import assert from "node:assert/strict";
import { test } from "node:test";
import { linked, service, site } from "./service.mjs";

const count = (app, pattern) => app.output.split(pattern).length - 1;

test("broadcasts that every process repeats, and a read of the local room table", async (t) => {
  const source = `${site("page")} server.listen(PORT);
    const { rooms } = io.sockets.adapter;
    const emitAll = (text) => { for (let n = 0; n < 30; n++) io.to("desk").emit("said", text + n); };
    const jobs = { own: () => emitAll(process.pid + ":"), same: () => emitAll("order"), read: () => rooms.get("desk") };
    io.on("job", (name) => jobs[name]()).on("connection", (socket) => {
      socket.join(["desk", "other"]);
      socket.leave("other");
      socket.on("job", async (name) => {
        await io.in("desk").fetchSockets();
        io.serverSideEmit("job", name);
        jobs[name]();
      });
    });`;
  const app = await service(t, source, ["--workers", "2"]);
  await linked(app, 2);
  const [repeats, reads] = [/send the same broadcasts.*--adapter keep/, /reads adapter\.rooms.*fetchSockets/];
  const client = app.client().emit("job", "own");
  await app.until(() => client.seen.said.length === 60);
  assert.deepEqual([count(app, repeats), count(app, reads)], [0, 0]);
  client.emit("job", "same").emit("job", "read");
  await app.until(() => repeats.test(app.output) && reads.test(app.output));
  await app.stop();
  assert.deepEqual([count(app, repeats), count(app, reads)], [1, 1]);
});
