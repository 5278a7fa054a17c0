// The private members of socket.io and Node.js: the installed versions have them, and a missing one is named.

import assert from "node:assert/strict";
import { createServer, IncomingMessage } from "node:http";
import { test } from "node:test";
import { createServer as createTlsServer } from "node:tls";
import { Namespace, Server, Socket } from "socket.io";
import { Adapter } from "socket.io-adapter";
import * as node from "../../../worker/js/dist/hosts/node.js";
import { useStarling } from "../../../worker/js/dist/index.js";
import { obstacleInSocketIo } from "../../../worker/js/dist/preload/obstacles.js";

test("this Node.js has every member, also those that the start does not check", () => {
  assert.deepEqual(node.missingInNode(), []);
  const servers = [true, false].map((requestCert) => createTlsServer({ requestCert, ca: [] }));
  assert.deepEqual(servers.map(node.requestsCertificates), [true, false]);
  assert.ok(node.readsTls(servers[0]));
  assert.equal(node.soleListenerOf(new node.CompactEmitter().on("event", test), "event"), test);
  const request = new IncomingMessage();
  request._addHeaderLines(["A", "1", "B", "2"], 4);
  node.removeRawHeader(request, 0);
  assert.deepEqual({ ...request.headersDistinct }, { b: ["2"] });
});

test("the check of socket.io runs no code of the application, and leaves no socket", async () => {
  const io = new Server(createServer(), { connectionStateRecovery: {} }).use(assert.fail);
  io.on("connection", assert.fail);
  assert.equal(await obstacleInSocketIo({ io }), undefined);
  assert.deepEqual([io.sockets.sockets.size, io.sockets.adapter.sids.size], [0, 0]);
});

const OWNERS = {
  "Server.parentNsps": (io) => io,
  "Namespace._remove": () => Namespace.prototype,
  "Socket.emitUntyped": () => Object.getPrototypeOf(Socket.prototype),
  "Adapter.computeExceptSids": () => Adapter.prototype,
  "Engine.clients": (io) => io.engine,
};

for (const [member, ownerIn] of Object.entries(OWNERS)) {
  test(`a missing ${member} is named before the worker links`, async (t) => {
    const io = new Server(createServer());
    const [owner, name] = [ownerIn(io), member.split(".")[1]];
    const original = Object.getOwnPropertyDescriptor(owner, name);
    delete owner[name];
    t.after(() => Object.defineProperty(owner, name, original));
    const peer = createServer().on("connection", () => assert.fail("the worker has dialled"));
    await new Promise((resolve) => peer.listen(0, "127.0.0.1", resolve).unref());
    const [url, message] = [`http://127.0.0.1:${peer.address().port}`, new RegExp(`lacks ${member}(, which|$)`)];
    assert.match(await obstacleInSocketIo({ io }), message);
    await assert.rejects(useStarling(io, { url }), { code: "unsupported", message });
  });
}
