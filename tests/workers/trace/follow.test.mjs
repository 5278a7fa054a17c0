// A live trace and a tap show a worker's events from any node.

import assert from "node:assert/strict";
import { createInterface } from "node:readline";
import { Readable } from "node:stream";
import { describe, test } from "node:test";
import { follow, has, traced } from "../../support/trace.mjs";
import * as harness from "../../support/workers/harness.mjs";

describe("the trace of a worker's clients", () => {
  const nodes = harness.sharedNodes(2);

  for (const recover of [false, true]) {
    test(`tells written events from dropped ones, with recover ${recover}`, async (t) => {
      const worker = await harness.startWorker(nodes, undefined, { recover });
      const user = `ann-${recover}`;
      const [client, socket] = await harness.connectTo(worker, nodes[0]);
      const { shows, entries } = await follow(t, nodes[1], "--user", user);
      worker.starling.identify(socket, user);
      await socket.join("lobby");
      await shows({ kind: "join", text: "lobby" });
      socket.on("save", (ack) => ack());
      await client.emitWithAck("save");
      await shows({ kind: "written", ack: (await shows({ kind: "received", event: "save" })).ack });

      const { ws } = client.io.engine.transport;
      ws.pause();
      for (const n of harness.range(40)) worker.io.to("lobby").emit(`file ${n}`, "x".repeat(200_000));
      await shows({ kind: "queued", event: "file 39" });
      socket.volatile.emit("cursor");
      worker.io.to("lobby").volatile.emit("cursors");
      for (const event of ["cursor", "cursors"]) await shows({ kind: "dropped", event });
      assert.ok(!entries.some(has({ kind: "written", event: "file 39" })));
      ws.resume();
      await shows({ kind: "written", event: "file 39" });
      await harness.eventually(() => harness.received(client, "file 39").length > 0);
      const written = entries.filter(({ kind, event }) => kind === "written" && event);
      assert.deepEqual(written.map(({ event }) => event), client.events.map(([name]) => name));

      ws.pause();
      let sent = 0;
      // The kernel's buffers have grown meanwhile. They are full only when several events stay queued.
      const isStuck = ({ kind, event }) => kind === "queued" && event.startsWith("more") && !entries.some(has({ kind: "written", event }));
      await harness.eventually(() => socket.emit(`more ${++sent}`, "x".repeat(500_000)) && entries.filter(isStuck).length >= 5);
      for (const n of harness.range(10)) socket.emit(`last ${n}`, "x".repeat(200_000));
      await shows({ kind: "queued", event: "last 9" });
      ws.terminate();
      await shows({ kind: "dropped", event: "last 9" });
      const past = await traced(nodes[1], { user }, { kind: "close", by: "network" });
      assert.deepEqual(past.entries.map(({ kind }) => kind), ["connect", "identify", "close"]);
    });
  }

  test("shows the events that a polling client has not fetched as dropped", async (t) => {
    const worker = await harness.startWorker(nodes);
    const [client, socket] = await harness.connectTo(worker, nodes[0], { transports: ["polling"] });
    const { shows } = await follow(t, nodes[1], "--socket", socket.id);
    const { transport } = client.io.engine;
    transport.doPoll = () => {};
    socket.emit("fetched");
    await shows({ kind: "written", event: "fetched" });
    socket.emit("direct", Buffer.alloc(3));
    worker.io.emit("broadcast");
    // A join completes when the node has applied it, which is after the events.
    await socket.join("lobby");
    transport.doWrite("1", () => {});
    for (const event of ["direct", "broadcast"]) await shows({ kind: "dropped", event });
  });

  test("a tap shows each kind of broadcast once, also in a room without members", async () => {
    const { io } = await harness.startWorker(nodes);
    const tap = async (room) => {
      const [body, events] = [Readable.fromWeb((await nodes[1].ask(`/api/rooms/${room}/tap`)).body), []];
      createInterface(body).on("line", (line) => events.push(JSON.parse(line).event));
      harness.defer(() => body.destroy());
      return events;
    };
    const taps = { empty: await tap("empty"), "chat:1": await tap("chat:1") };
    for (const [room, events] of Object.entries(taps)) {
      io.to(room).emit("a plain");
      io.to([room, "other"]).emit("b several", Buffer.alloc(1));
      io.to(room).volatile.emit("c volatile");
      await io.to(room).timeout(20_000).emitWithAck("d acked");
      io.to("other").emit("elsewhere");
      io.to(room).emit("e last");
      await harness.eventually(() => events.includes("e last") && events.length >= 5);
      assert.deepEqual(events.sort(), ["a plain", "b several", "c volatile", "d acked", "e last"]);
    }
  });
});
