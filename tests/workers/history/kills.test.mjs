// A kill of the only node loses no event that `starling.stored` has confirmed.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Application, server } from "../start/harness.mjs";

const ROUNDS = 4;
const EVENTS = 30;

test("each confirmed event is in the history after a kill", async (t) => {
  const app = await Application.create(t);
  // The application kills the node as soon as `starling.stored` has confirmed the last event. A node that confirmed
  // events before writing them would have no time left to write them.
  const steps = `const linked = require("starling-worker").useStarling(io);
    io.on("connection", (socket) => socket
      .on("count", async (ack) => ack((await (await linked).history("chat:1", { last: 1000 })).events.length))
      .on("send", async (node) => {
        const starling = await linked;
        for (let number = 0; number < ${EVENTS}; number++) await starling.stored(() => io.to("chat:1").emit("line", number));
        process.kill(node, "SIGKILL");
      }));`;
  app.write("server.js", server(steps));
  for (let round = 0; round <= ROUNDS; round++) {
    await app.start(["node", "server.js"], { STARLING_WORKERS__HISTORY: "chat:*" }).serving(round + 1);
    const client = app.client({ reconnection: false });
    assert.equal(await client.emitWithAck("count"), round * EVENTS, app.output);
    client.emit("send", app.child.pid);
    await app.exited;
  }
});
