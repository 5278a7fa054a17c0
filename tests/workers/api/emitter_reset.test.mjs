// An emitter that gives up on a node must not leave its batch in TCP's queue.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:net";
import { test } from "node:test";
import { Emitter } from "../../../worker/js/dist/emitter.js";
import { listen } from "../../support/ports.mjs";

test("an emitter resets its connection to a node that does not reply", async (t) => {
  const server = createServer();
  t.after(() => server.close());
  const emitter = new Emitter({ url: await listen(server), timeout: 1 });
  emitter.emit("event");
  const failed = assert.rejects(emitter.close(), { code: "node_unreachable" });
  const [socket] = await once(server, "connection");
  server.close();
  await assert.rejects(once(socket.resume(), "end"), { code: "ECONNRESET" });
  await failed;
});
