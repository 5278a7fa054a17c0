// Which values of `socket.data` reach the next process.

import assert from "node:assert/strict";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { isolate } from "../../support/machines.mjs";
import { Service, WAIT_MS } from "../../support/service/service.mjs";
import { until } from "../../support/wait.mjs";

await isolate();

const APPLICATION = `
  class User { name = "ann"; turn = Promise.resolve() }
  class Handlers { stop = () => {} }
  const fill = (data, promise = new Promise(() => {}), controller = new AbortController()) => Object.assign(data, {
    promise, controller, signal: controller.signal, cache: new WeakMap(), handlers: new Handlers(),
    tagged: Object.assign(Promise.resolve(), { id: 1 }),
    nested: { promise, count: 1, empty: {} }, user: new User(), cookies: Object.create(Object.create(null)),
    list: [controller, promise], tuple: [promise, 2, controller],
    set: new Set([controller, 3]), map: new Map([["a", controller], [promise, 1], ["b", 4]]),
  });
  const http = require("node:http").createServer();
  require("socket.io")(http).on("connection", (socket) => socket
    .on("fill", (ack) => (fill(socket.data), ack(process.pid)))
    .on("show", (ack) => ack([process.pid, require("node:util").inspect(socket.data, { breakLength: Infinity, compact: true })])));
  http.listen(process.env.PORT);`;
const SAVED =
  "{ nested: { count: 1, empty: {} }, user: { name: 'ann' }, cookies: {}, list: [], tuple: [ undefined, 2 ], set: Set(1) { 3 }, map: Map(1) { 'b' => 4 } }";

for (const flag of ["--recover", "--resume"]) {
  test(`${flag} leaves out promises and other objects without data, at any depth`, async (t) => {
    const release = { mode: "keep", flags: [flag], command: [process.execPath, "-e", APPLICATION], cwd: fileURLToPath(new URL(".", import.meta.url)) };
    const instance = await new Service(release, { test: t }).add();
    const client = await instance.connect({ reconnection: true });
    const first = await client.emitWithAck("fill");
    assert.equal((await instance.command(["reload"])).code, 0);
    let pid;
    let data;
    const hasMoved = async () => {
      [pid = first, data] = await client.timeout(1000).emitWithAck("show").catch(() => []);
      return pid !== first;
    };
    await until(hasMoved, WAIT_MS, () => "a reply of the next process");
    assert.equal(data, SAVED);
  });
}
