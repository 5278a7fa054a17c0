// The limits of the default parser apply to the applications that use it, and not to those with MessagePack.

import assert from "node:assert/strict";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import parser from "socket.io-msgpack-parser";
import { isolate } from "../../support/machines.mjs";
import { Service, WAIT_MS } from "../../support/service/service.mjs";

await isolate();

const cwd = fileURLToPath(new URL(".", import.meta.url));
const node = (options) => [
  process.execPath,
  "-e",
  `const http = require("node:http").createServer(), io = require("socket.io")(http, ${options});
  io.on("connection", (socket) => socket
    .on("echo", (...values) => values.pop()(values))
    .on("ask", async (ack) => ack((await io.timeout(${WAIT_MS}).emitWithAck("ask"))[0])));
  http.listen(process.env.PORT);`,
];
const PYTHON = `import os, socketio, uvicorn
sio = socketio.AsyncServer(async_mode="asgi", serializer="msgpack")
sio.on("echo", lambda _, *values: [*values])
@sio.event
async def ask(sid): return await sio.call("ask", to=sid)
uvicorn.run(socketio.ASGIApp(sio), host="0.0.0.0", port=int(os.environ["PORT"]), log_level="warning")`;

const buffers = (length) => Array.from({ length }, (_, index) => Buffer.from([index]));
const nested = (depth) => (depth === 0 ? Buffer.from([1]) : [nested(depth - 1)]);
const serve = (t, command) => new Service({ mode: "keep", command, cwd }, { test: t }).add();

const PACKED = { "Node.js": node('{ parser: require("socket.io-msgpack-parser") }'), Python: [process.env.WORKER_PYTHON, "-Bc", PYTHON] };

for (const [language, command] of Object.entries(PACKED)) {
  test(`MessagePack carries many binary values, many arguments and deep values in ${language}`, async (t) => {
    const instance = await serve(t, command);
    await instance.confirmWorker();
    const client = await instance.connect({ parser });
    for (const values of [[buffers(11)], buffers(150), [nested(110)]])
      assert.deepEqual(await client.timeout(WAIT_MS).emitWithAck("echo", ...values), values);
    client.on("ask", (ack) => ack(buffers(11)));
    assert.deepEqual(await client.timeout(WAIT_MS).emitWithAck("ask"), buffers(11));
  });
}

test("the default parser disconnects a client that sends eleven binary values", async (t) => {
  const client = await (await serve(t, node("{}"))).connect();
  assert.deepEqual(await client.timeout(WAIT_MS).emitWithAck("echo", buffers(10)), [buffers(10)]);
  // If the client's own parser refused a reply, the reason would be "parse error".
  const end = new Promise((resolve) => client.once("disconnect", resolve));
  await assert.rejects(client.timeout(WAIT_MS).emitWithAck("echo", buffers(11)), /disconnected/);
  assert.equal(await end, "transport close");
});
