// Links with TLS, to the nodes themselves and through a proxy for each.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import net from "node:net";
import { pipeline } from "node:stream";
import { describe, test } from "node:test";
import { createServer } from "node:tls";
import { issue, table } from "../../support/certificates.mjs";
import { formed } from "../../support/cluster.mjs";
import { Emitter } from "../../../worker/js/dist/emitter.js";
import { connect, defer, eventually, next, range, sharedNodes, startWorker } from "../../support/workers/harness.mjs";

/** It is not valid for the addresses that the nodes report. */
const certificate = issue("localhost");
const tls = { ca: certificate.cert, cert: certificate.cert, key: certificate.key };
const UNLIMITED = 'limits.bytes_per_second = "0B"\n';
const https = (node, host = "localhost") => node.admin.replace("http://127.0.0.1", `https://${host}`);
const echo = (io) => io.on("connection", (socket) => socket.on("echo", (data, ack) => ack(data)));

async function assertEchoes(nodes) {
  const sent = range(8).map(() => randomBytes(400_000));
  for (const node of nodes) {
    const socket = await connect(node);
    assert.deepEqual(await Promise.all(sent.map((data) => socket.emitWithAck("echo", data))), sent);
  }
}

/** Starts a proxy that requires a client certificate, and returns its URL. */
async function proxyFor(node) {
  const relay = (near) => pipeline(near, net.connect(new URL(node.admin).port, "127.0.0.1"), near, () => {});
  const proxy = createServer({ ...tls, requestCert: true }, relay).listen(0, "127.0.0.1");
  defer(() => proxy.close());
  await once(proxy, "listening");
  return `https://localhost:${proxy.address().port}`;
}

describe("nodes with server.admin_tls", () => {
  const nodes = sharedNodes(2, `${UNLIMITED}server.admin_tls = ${table(certificate)}`);

  test("a worker links to every node under the name in its url", async () => {
    const { warnings } = await startWorker(nodes, echo, { url: https(nodes[0]), tls });
    await assertEchoes(nodes);
    assert.deepEqual(warnings, []);
  });

  test("an emitter verifies the certificate", async () => {
    await startWorker(nodes, echo);
    const [ann, url] = [await connect(nodes[1]), https(nodes[0])];
    const [trusting, other] = [new Emitter({ url, tls }), new Emitter({ url, onWarning() {} })];
    other.emit("n", 1);
    await assert.rejects(other.close(), /tls\.ca/);
    trusting.emit("n", 2);
    assert.deepEqual((await Promise.all([next(ann, "n"), trusting.close()]))[0], [2]);
  });

  test("a worker without TLS still links", async () => {
    await startWorker(nodes, echo);
    await assertEchoes(nodes);
  });

  test("a certificate that cannot be verified ends the start with the remedy", async () => {
    await assert.rejects(startWorker(nodes, echo, { url: https(nodes[0]) }), /tls\.ca/);
    await assert.rejects(startWorker(nodes, echo, { url: https(nodes[0], "127.0.0.1"), tls }), /valid for the host/);
    await assert.rejects(startWorker(nodes, echo, { tls }), /starts with https/);
  });
});

describe("nodes without TLS", () => {
  const nodes = sharedNodes(2, UNLIMITED);

  test("an https url ends the start with the remedy", () =>
    assert.rejects(startWorker(nodes, echo, { url: https(nodes[0]), tls }), /server\.admin_tls/));

  test("behind a proxy, a worker names server.admin_url, and links when that is set", async () => {
    const [url, second] = await Promise.all(nodes.map(proxyFor));
    const { starling, warnings } = await startWorker([nodes[0]], echo, { url, tls });
    await eventually(() => warnings.some(({ message }) => /gw-1.*server\.admin_url/.test(message)));
    await nodes[1].stop();
    nodes[1].environment = { STARLING_SERVER__ADMIN_URL: second };
    await nodes[1].start();
    await formed(nodes);
    await eventually(() => starling.nodes.length === 2);
    await assertEchoes(nodes);
    assert.deepEqual((await startWorker(nodes, echo)).warnings, [], "a worker without TLS ignores the proxy");
  });
});
