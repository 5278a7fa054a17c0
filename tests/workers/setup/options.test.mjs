// The options that have a default outside the call, and `recover`.

import assert from "node:assert/strict";
import { createServer } from "node:http";
import { describe, test } from "node:test";
import { Server } from "socket.io";
import { listen } from "../../support/ports.mjs";
import { Emitter } from "../../../worker/js/dist/emitter.js";
import { useStarling } from "../../../worker/js/dist/index.js";
import { frames } from "../../../worker/js/dist/wire/outbound.js";
import { connect, defer, eventually, next, received, sharedNodes, startWorker } from "../../support/workers/harness.mjs";

describe("options", () => {
  const nodes = sharedNodes(1);

  test("url defaults to STARLING_URL", async () => {
    await assert.rejects(useStarling(new Server()), { code: "invalid_argument", message: /STARLING_URL/ });
    process.env.STARLING_URL = nodes[0].admin;
    defer(() => delete process.env.STARLING_URL);
    const starling = await useStarling(new Server().on("connection", () => {}).server);
    defer(() => starling.close({ window: 0 }));
    const [ann, emitter] = [await connect(nodes[0]), new Emitter()];
    emitter.emit("news");
    await Promise.all([next(ann, "news"), emitter.close()]);
  });

  for (const server of [{}, { connectionStateRecovery: { skipMiddlewares: true } }]) {
    test(`recover restores a session and runs the middleware, with the options ${JSON.stringify(server)}`, async () => {
      const seen = [];
      const setUp = (io) => io.use((socket, proceed) => proceed(void seen.push(socket.recovered)));
      const { io } = await startWorker(nodes, setUp, { server: { ...server }, recover: true });
      const ann = await connect(nodes[0]);
      const socket = io.sockets.sockets.get(ann.id).on("disconnect", () => io.to("news").emit("n", 0));
      socket.join("news");
      // A session whose join crosses the loss of its connection is not recovered.
      await Promise.all([next(ann, "joined"), socket.emit("joined")]);
      await Promise.all([next(socket, "disconnect"), next(ann, "disconnect"), ann.io.engine.close()]);
      ann.connect();
      await eventually(() => received(ann, "n").length === 1);
      assert.deepEqual([ann.recovered, ann.id, seen], [true, socket.id, [false, true]]);
    });
  }

  test("the nodes get the port of the HTTP server while it listens, or httpPort", async (t) => {
    const profile = t.mock.method(frames, "profile");
    const port = () => profile.mock.calls.at(-1)?.arguments[0].http_port;
    const server = createServer();
    await startWorker(nodes, undefined, { io: new Server(server) });
    const url = new URL(await listen(server));
    await eventually(() => port() === Number(url.port));
    await startWorker(nodes, undefined, { io: new Server(server), httpPort: 8080 });
    await eventually(() => port() === 8080);
    server.close();
    await assert.rejects(useStarling(new Server(), { url: nodes[0].admin, httpPort: "80" }), /httpPort/);
  });
});
