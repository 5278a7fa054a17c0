// `workers.serve_http`: the pages of two nodes follow the workers.

import assert from "node:assert/strict";
import { createServer } from "node:http";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Server } from "socket.io";
import { freePort, listen } from "../../support/ports.mjs";
import { connect, defer, eventually, next, sharedNodes, startWorker } from "../../support/workers/harness.mjs";

describe("workers.serve_http", () => {
  const nodes = sharedNodes(2, 'workers.serve_http = true\nserver.upstream_wait = "1m"');
  const page = async (node) => (await fetch(`${node.url}/livez`, { method: "POST", body: "order" })).text();
  const pages = () => Promise.all([...nodes, ...nodes, ...nodes].map(page));

  async function site(name, options = {}) {
    const server = createServer((_, response) => response.end(name));
    await listen(server);
    defer(() => server.close().closeAllConnections());
    return startWorker(nodes, undefined, { io: new Server(server), ...options });
  }

  test("requests wait for a worker, spread over all, and leave one that closes", async () => {
    const waiting = pages();
    await eventually(async () => (await nodes[0].metric("starling_upstream_open_requests")) === 3);
    const old = await site("old");
    assert.deepEqual(new Set(await waiting), new Set(["old"]));
    await site("new");
    await eventually(async () => new Set(await pages()).size === 2);
    await old.starling.close({ window: 0 });
    assert.deepEqual(new Set(await pages()), new Set(["new"]));
  });

  test("a worker that closes waits for an open request, whose handler can still emit", async () => {
    const server = createServer();
    await listen(server);
    defer(() => server.close().closeAllConnections());
    const old = await startWorker(nodes, undefined, { io: new Server(server) });
    const [responded, [, response]] = [page(nodes[0]), await next(server, "request")];
    await site("new");
    const closed = old.starling.close({ window: 0 });
    await old.io.to("nobody").timeout(20_000).emitWithAck("barrier");
    const client = await connect(nodes[1]);
    // Without a request the close takes a few milliseconds.
    await Promise.race([closed.then(() => assert.fail("the worker has closed")), sleep(300)]);
    await Promise.all([next(client, "ordered"), old.io.emit("ordered")]);
    response.end("done");
    assert.deepEqual(await Promise.all([responded, closed]), ["done", undefined]);
  });

  test("a worker that is not ready, a standby and a closed port get no request", async () => {
    await site("starting", { ready: new Promise(() => {}) });
    await site("closed", { httpPort: await freePort() });
    await site("ready");
    await page(nodes[0]).then(() => page(nodes[1]));
    await site("standby", { standby: true });
    assert.deepEqual(new Set(await pages()), new Set(["ready"]));
  });

  test("a worker cannot name the node's admin port", async () => {
    await site("admin", { httpPort: Number(new URL(nodes[0].admin).port) });
    const waiting = page(nodes[0]);
    await eventually(() => nodes[0].log.some((line) => line.includes("its http_port is a port of this node")));
    await site("ready");
    assert.equal(await waiting, "ready");
  });
});
