// Workers and jobs that start while some of their addresses are down.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import dns from "node:dns";
import { once } from "node:events";
import { createServer } from "node:http";
import { describe, test } from "node:test";
import { promisify } from "node:util";
import { freePort } from "../../support/ports.mjs";
import { Emitter } from "../../../worker/js/dist/emitter.js";
import { connect, defer, next, sharedNodes, startWorker } from "../../support/workers/harness.mjs";

describe("several addresses", () => {
  const nodes = sharedNodes(1);
  const down = async () => `http://127.0.0.1:${await freePort()}`;

  async function expectReachable(url, limits = {}) {
    await startWorker(nodes, undefined, { url, connectTimeout: limits.timeout });
    const [ann, emitter] = [await connect(nodes[0]), new Emitter({ url, ...limits })];
    emitter.emit("news");
    await Promise.all([next(ann, "news"), emitter.close()]);
  }

  test("each address of a list is tried, however short the timeout is", async () => {
    await expectReachable([await down(), await down(), nodes[0].admin], { timeout: 0 });
  });

  test("addresses may be separated by commas", async () => {
    await expectReachable(`${await down()}, ${nodes[0].admin},`);
  });

  // Other systems have only one loopback address by default.
  test("every address of a name is tried", { skip: process.platform !== "linux" }, async (t) => {
    const { port } = new URL(nodes[0].admin);
    const starting = createServer((_request, response) => response.writeHead(503).end()).listen(port, "127.0.0.3");
    defer(() => starting.close().closeAllConnections());
    await once(starting, "listening");
    const { lookup } = dns;
    const addresses = () => [2, 3, 1].map((last) => ({ address: `127.0.0.${last}`, family: 4 }));
    t.mock.method(dns, "lookup", (name, options, done) =>
      name === "localhost" ? process.nextTick(done, null, addresses()) : lookup(name, options, done),
    );
    await expectReachable(`http://localhost:${port}`);
  });

  test("an empty list, a bad item and mixed schemes are refused", () => {
    for (const url of [[], ",", [nodes[0].admin, "node2:3001"], [nodes[0].admin, "https://127.0.0.1:1"]])
      assert.throws(() => new Emitter({ url }), { code: "invalid_argument" });
  });

  test("a job that could not deliver fails, unless it has handled the failure", async () => {
    const options = JSON.stringify({ url: await down(), timeout: 0 });
    const start = `const emitter = new (require("starling-worker/emitter").Emitter)(${options}); emitter.emit("paid");`;
    const job = (end) =>
      promisify(execFile)(process.execPath, ["-e", start + end], { cwd: new URL("../../../worker/js/", import.meta.url) });
    await assert.rejects(job(""), { code: 1, stderr: /no node confirmed the events/ });
    await job("emitter.close().catch(() => {});");
  });
});
