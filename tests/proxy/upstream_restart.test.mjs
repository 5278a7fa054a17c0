// `server.upstream` while the application stops and starts.

import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { withNodes } from "../support/configured.mjs";
import { freePort } from "../support/ports.mjs";
import { fetchRaw } from "../support/raw.mjs";
import { until } from "../support/wait.mjs";

const eventually = (condition) => until(condition, 30_000, () => String(condition));
const listening = (server, port) => once(server.listen(port, "127.0.0.1").unref(), "listening");

async function withApplication(settings, body) {
  const port = await freePort();
  await withNodes(1, `server = {upstream = "http://127.0.0.1:${port}", shards = 1, ${settings}}`, ([node]) => body(node, port));
}

test("requests wait for an application that starts, and each arrives once with its body", () =>
  withApplication('upstream_wait = "1m"', async (node, port) => {
    const [bodies, arrived] = [["", "small", "x".repeat(3_000_000)], []];
    const responses = Promise.all(bodies.map((body) => fetch(node.url, { method: "POST", body })));
    await eventually(async () => (await node.metric("starling_upstream_open_requests")) === bodies.length);
    await listening(http.createServer((request, response) => text(request).then((body) => response.end(String(arrived.push(body))))), port);
    assert.deepEqual((await responses).map(({ status }) => status), [200, 200, 200]);
    assert.ok(arrived.sort().join() === bodies.join());
  }));

test("the wait is bounded", () =>
  withApplication('upstream_wait = "200ms"', async (node) => assert.equal((await fetchRaw(node.url)).status, 502)));

test("a closing server ends although its connections are never idle", () =>
  withApplication('upstream_wait = "0s"', async (node, port) => {
    let isClosed = false;
    const server = http.createServer((_, response) => {
      if (server.listening) server.close(() => (isClosed = true));
      setTimeout(() => response.end(), 50);
    });
    await listening(server, port);
    await eventually(async () => (await fetchRaw(node.url)) && isClosed);
  }));

test("a response may have more than 100 headers, and its client a minute for the next request", () =>
  withApplication('upstream_wait = "1m"', async (node, port) => {
    const cookies = Array.from({ length: 300 }, (_, number) => `c${number}=1`);
    await listening(http.createServer((_, response) => response.writeHead(200, { "set-cookie": cookies }).end()), port);
    assert.deepEqual((await fetchRaw(node.url)).headers["set-cookie"], cookies);
    const [response] = await once(http.get(node.url, { agent: new http.Agent({ keepAlive: true }) }), "response");
    assert.match(response.destroy().headers["keep-alive"], /^timeout=(5\d|60)$/);
  }));
