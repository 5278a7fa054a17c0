// Ordinary visitors meet no limit that a stock server lacks, unless it is configured or descriptors run short.

import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import { describe, test } from "node:test";
import { addAddresses, isolate } from "../../support/machines.mjs";
import { Application } from "../start/harness.mjs";
import { crowd, flood, KEEPS_ALIVE, metric, PAGE_REQUEST, serve, WEBSOCKET_REQUEST } from "./service.mjs";

const [SCHOOL, OTHER] = ["203.0.113.7", "203.0.113.8"];
await isolate();
await addAddresses(SCHOOL, OTHER);

const STREAM = `let n = 0; setInterval(() => io.emit("said", n++, "x".repeat(100_000)), 100);`;
const statuses = (sockets) => [...new Set(sockets.map(({ status }) => status))].sort();

describe("visitors", { concurrency: 3 }, () => {
  test("a client that pauses for 12 s, in reading or in a POST, loses nothing", async (t) => {
    const app = await Application.create(t);
    await serve(app, STREAM);
    const [phone, other] = await crowd(app, 2);
    const path = "/socket.io/?EIO=4&transport=polling";
    const { sid } = JSON.parse((await app.page(path)).slice("200 0".length));
    const post = http.request(`${app.url}${path}&sid=${sid}`, { method: "POST" });
    const responded = once(post, "response");
    post.write("4");
    phone.io.engine.transport.ws.pause();
    await app.until(() => other.seen.said.length > 120);
    post.end("0");
    phone.io.engine.transport.ws.resume();
    await app.until(() => phone.seen.said.length > 125);
    assert.deepEqual(phone.seen.disconnect, []);
    assert.ok(phone.seen.said.every((number, index, [first]) => number === first + index));
    assert.equal((await responded)[0].statusCode, 200);
  });

  for (const variables of [{ STARLING_LIMITS__QUEUE_BYTES: "256KiB" }, { STARLING_LIMITS__LAG_TIMEOUT: "5s" }]) {
    test(`${Object.keys(variables)} closes a client that pauses`, async (t) => {
      const app = await Application.create(t);
      await serve(app, STREAM, { variables });
      const { ws } = (await crowd(app, 1))[0].io.engine.transport;
      t.after(() => ws.terminate());
      ws.pause();
      await app.until(async () => (await metric(app, "slow_consumers_closed_total")) === 1);
    });
  }

  for (const [what, options, request, count, expected] of [
    ["start does not limit the idle page connections of an address", {}, PAGE_REQUEST, 1050, [200]],
    ["start does not limit the sessions of an address", {}, WEBSOCKET_REQUEST, 1050, [101]],
    ["start obeys limits.per_ip", { variables: { STARLING_LIMITS__PER_IP: 10 } }, PAGE_REQUEST, 20, [200, 429]],
    ["start obeys limits.per_ip for sessions", { variables: { STARLING_LIMITS__PER_IP: 10 } }, WEBSOCKET_REQUEST, 20, [101, 429]],
  ]) {
    test(what, async (t) => {
      const app = await Application.create(t);
      await serve(app, KEEPS_ALIVE, options);
      assert.deepEqual(statuses(await flood(app, { count, from: SCHOOL, request })), expected);
    });
  }

  for (const [what, request, awaitsResponse] of [
    ["silent connections", "", false],
    ["idle page connections", PAGE_REQUEST, true],
    ["endless responses", PAGE_REQUEST.replace("/", "/endless"), true],
    ["sessions", WEBSOCKET_REQUEST, true],
  ]) {
    test(`${what} of one address leave descriptors for another`, async (t) => {
      const app = await Application.create(t);
      const endless = `app.get("/endless", (_, response) => response.write("begun"));`;
      await serve(app, KEEPS_ALIVE + endless, { launcher: ["prlimit", "--nofile=512"] });
      await flood(app, { count: 600, from: SCHOOL, request, awaitsResponse });
      assert.deepEqual(statuses(await flood(app, { count: 3, from: OTHER, request: PAGE_REQUEST })), [200]);
      assert.deepEqual(statuses(await flood(app, { count: 3, from: OTHER, request: WEBSOCKET_REQUEST })), [101]);
    });
  }
});
