// Polling clients share a large broadcast, while it waits for their polls and while they read their responses.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { get } from "node:http";
import { buffer } from "node:stream/consumers";
import { test } from "node:test";
import { gunzipSync } from "node:zlib";
import { linked, service, site } from "../start/service.mjs";

const CLIENTS = 80;
const DOCUMENT = randomBytes(690_000).toString("base64").replaceAll("+", "é€");
const peakBytes = (pid) => 1024 * readFileSync(`/proc/${pid}/status`, "utf8").match(/^VmHWM:\s+(\d+)/m)[1];

test("a broadcast to recoverable polling clients takes the memory of a few copies", async (t) => {
  // The greeting puts each client at a position of its own, for which the node encodes the broadcast again.
  const app = await service(t, `${site("page", "{ connectionStateRecovery: {}, pingInterval: 300000 }")}
    io.on("connection", (socket) => socket.on("send", () => io.emit("document", require("fs").readFileSync("document", "utf8"))));
    server.listen(PORT, "127.0.0.1");`, [], { STARLING_SERVER__SHARDS: "1" });
  app.write("document", DOCUMENT);
  await linked(app);
  const text = async (url, body) => (await fetch(url, body && { method: "POST", body })).text();
  const urls = await Promise.all(Array.from({ length: CLIENTS }, async () => {
    const base = `${app.url}/socket.io/?EIO=4&transport=polling`;
    const url = `${base}&sid=${JSON.parse((await text(base)).slice(1)).sid}`;
    await text(url, "40");
    await app.until(async () => (await text(url)).includes("hello"));
    return url;
  }));

  const before = peakBytes(app.child.pid);
  await text(urls[0], '42["send"]');
  const poll = async (url, n) => (await once(get(url, { headers: n % 2 ? { "accept-encoding": "gzip" } : {} }), "response"))[0];
  for (const [n, response] of (await Promise.all(urls.map(poll))).entries()) {
    const body = await buffer(response);
    const [, document, token] = JSON.parse(String(n % 2 ? gunzipSync(body) : body).slice(2));
    assert.ok(document === DOCUMENT, `client ${n} has another document`);
    assert.equal(typeof token, "string");
  }
  const copies = (peakBytes(app.child.pid) - before) / DOCUMENT.length;
  t.diagnostic(`${copies.toFixed(1)} copies`);
  assert.ok(copies < CLIENTS / 2, `${copies} copies`);
});
