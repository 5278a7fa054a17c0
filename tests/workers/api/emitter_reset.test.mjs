// An emitter that gives up on a node must not leave its batch in TCP's queue.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:net";
import { test } from "node:test";
import { Emitter } from "../../../worker/js/dist/emitter.js";

test("an emitter resets its connection to a node that does not reply", async (t) => {
  const server = createServer().listen(0, "127.0.0.1");
  t.after(() => server.close());
  await once(server, "listening");
  const emitter = new Emitter({ url: `http://127.0.0.1:${server.address().port}`, timeout: 1 });
  emitter.emit("event");
  const failed = assert.rejects(emitter.close(), { code: "node_unreachable" });
  const [socket] = await once(server, "connection");
  server.close();
  await assert.rejects(once(socket.resume(), "end"), { code: "ECONNRESET" });
  await failed;
});
