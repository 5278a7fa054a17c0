// Tracing agents wrap `http.request`. They must not change what the application sees of a handshake.

import assert from "node:assert/strict";
import { createServer } from "node:http";
import { describe, test } from "node:test";
import { fileURLToPath } from "node:url";
import { listen } from "../../support/ports.mjs";
import { Application } from "./harness.mjs";
import { clientAt, edit, greeting, start } from "./service.mjs";

const HEADERS = { origin: "https://chat.example", cookie: "user=ann", traceparent: `00-${"a".repeat(32)}-${"b".repeat(16)}-01` };

const source = (agent) => `
  require(${JSON.stringify(fileURLToPath(new URL(`../agents/${agent}.cjs`, import.meta.url)))});
  const http = require("http"), server = http.createServer((_, response) => response.end("page"));
  const allowRequest = ({ headers: { origin } }, decide) => decide(null, !origin || origin === "${HEADERS.origin}");
  require("socket.io")(server, { allowRequest }).on("connection", (socket) => socket.emit("hello", socket.handshake.headers));
  server.listen(PORT, "127.0.0.1", () => {
    log(require("net").Server.prototype.address.call(server).port);
    http.get(process.env.COLLECTOR_URL + "/own", (response) => response.resume());
  });`;

async function checkHandshake(app, port, transport) {
  const options = { transports: [transport], extraHeaders: HEADERS };
  const { origin, cookie, traceparent } = await greeting(app, port, options);
  assert.deepEqual({ origin, cookie, traceparent }, HEADERS);
  const foreign = clientAt(app, port, { ...options, extraHeaders: { origin: "https://other.example" }, reconnection: false });
  const isAdmitted = new Promise((resolve) => foreign.on("connect", () => resolve(true)).on("connect_error", () => resolve(false)));
  assert.equal(await isAdmitted, false);
}

describe("tracing agents", { concurrency: 2 }, () => {
  for (const agent of ["opentelemetry", "datadog", "sentry"]) {
    test(`a handshake keeps its headers with ${agent}`, async (t) => {
      const app = await Application.create(t);
      let own;
      const collector = createServer((request, response) => {
        if (request.url === "/own") own = request.headers;
        request.resume().on("end", () => response.end("{}"));
      });
      t.after(() => collector.close());
      const variables = { COLLECTOR_URL: await listen(collector) };
      edit(app, source(agent));
      await start(app, [], variables).serving();
      await app.until(() => own);
      assert.ok(own.traceparent ?? own["sentry-trace"], "the agent traces the application's own requests");
      // The process relays the clients of its private port to the node.
      for (const port of [app.port, Number(app.log[0])])
        for (const transport of ["polling", "websocket"]) await checkHandshake(app, port, transport);
    });
  }
});
