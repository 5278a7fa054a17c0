// Requests that a proxy and a node could read differently are refused on both ports, and their connection is closed.

import assert from "node:assert/strict";
import { connect } from "node:net";
import { test } from "node:test";
import { onClusters } from "../support/suite.mjs";

/** Sends one request, and returns the status and the whole response once the node has closed the connection. */
async function exchange(url, lines, body = "") {
  const socket = connect(new URL(url).port, "127.0.0.1").setEncoding("utf8");
  socket.setTimeout(10_000, () => socket.destroy(new Error(`the connection stayed open after ${lines}`)));
  socket.write(`${lines.join("\r\n")}\r\n\r\n${body}`);
  const text = (await socket.toArray()).join("");
  return { status: Number(text.split(" ")[1]), text };
}

const HOST = "Host: 127.0.0.1";

onClusters([1], "HTTP syntax", (nodes) => {
  for (const [port, path] of [["url", "/socket.io/?EIO=4&transport=polling"], ["admin", "/readyz"], ["admin", "/api/cluster"]]) {
    test(`${path} needs one valid Host and at most one transfer coding`, async () => {
      const url = nodes()[0][port];
      for (const [headers, cause, body] of [
        [[], /needs a Host/],
        [[HOST, HOST], /more than one Host/],
        [["Host: 127.0.0.1, other"], /not a host/],
        [[HOST, "Transfer-Encoding: chunked, chunked"], /single/, "0\r\n\r\n"],
        [[HOST, "Transfer-Encoding: chunked", "Transfer-Encoding: chunked"], /single/, "0\r\n\r\n"],
        [[HOST, "Transfer-Encoding: gzip, chunked"], /single/, "0\r\n\r\n"],
      ]) {
        const { status, text } = await exchange(url, [`GET ${path} HTTP/1.1`, ...headers], body);
        assert.equal(status, 400, text);
        assert.match(text, cause);
      }
      const chunked = [`GET ${path} HTTP/1.1`, HOST, "Transfer-Encoding: chunked", "Connection: close"];
      assert.equal((await exchange(url, chunked, "0\r\n\r\n")).status, 200);
    });
  }

  test("a probe over HTTP/1.0 needs no Host", async () => {
    assert.equal((await exchange(nodes()[0].admin, ["GET /readyz HTTP/1.0"])).status, 200);
  });

  test("an invalid WebSocket handshake is refused and counted", async () => {
    const [node] = nodes();
    const rejected = () => node.metric("starling_rejected_total", { reason: "headers" });
    const before = await rejected();
    for (const [version, key, cause] of [["1.1", "c2hvcnQ=", /16 bytes/], ["1.0", "dGhlIHNhbXBsZSBub25jZQ==", /HTTP\/1\.1$/]]) {
      const upgrade = ["Connection: Upgrade", "Upgrade: websocket", "Sec-WebSocket-Version: 13", `Sec-WebSocket-Key: ${key}`];
      const { status, text } = await exchange(node.url, [`GET /socket.io/?EIO=4&transport=websocket HTTP/${version}`, HOST, ...upgrade]);
      assert.equal(status, 400, text);
      assert.match(text, cause);
    }
    assert.equal(await rejected(), before + 2);
  });
}, [], { STARLING_LIMITS__HEADER_TIMEOUT: "60s" });
