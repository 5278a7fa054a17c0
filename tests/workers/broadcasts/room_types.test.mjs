// The rooms 7 and "7" differ, also in what the cluster stores and when a socket moves to another worker. The tests in
// tests/workers/programs cover ordinary joins, leaves and broadcasts with such names.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { Emitter } from "../../../worker/js/dist/emitter.js";
import * as harness from "../../support/workers/harness.mjs";

const { connect, connectTo, eventually, next, post, received, startWorker } = harness;

/** Returns each client's events `n` since the last call, once the sender's earlier events have arrived. */
async function news(sender, ...clients) {
  await Promise.all([...clients.map((client) => next(client, "end")), sender.emit("end")]);
  return clients.map((client) => received({ events: client.events.splice(0) }, "n"));
}

const toBoth = (sender, number) => [number, String(number)].forEach((room) => sender.to(room).emit("n", room));
const joinsRooms = (io) => io.on("connection", (socket) => socket.recovered || socket.join(socket.handshake.auth.rooms ?? []));

describe("a room number and the same number as text", () => {
  const nodes = harness.sharedNodes(1, 'replay.events = ["n"]\nreplay.rooms = ["5"]', undefined, { STARLING_WORKERS__HISTORY: "6" });
  const members = (...lists) => Promise.all(lists.map((rooms) => connect(nodes[0], { auth: { rooms } })));

  test("a room name in the HTTP API addresses both, and a listing shows them as one room", async () => {
    const { io } = await startWorker(nodes, joinsRooms);
    const clients = await members([1], ["1"], [1, "1"], []);
    await post(nodes[0], "join", { room: clients[3].id, rooms: ["1"] });
    await eventually(() => io.sockets.sockets.get(clients[3].id).rooms.has("1"));
    await Promise.all([...clients.map((client) => next(client, "n")), post(nodes[0], "publish", { room: "1", event: "n", args: [0] })]);
    toBoth(io, 1);
    assert.deepEqual(await news(io, ...clients), [[0, 1], [0, "1"], [0, 1, "1"], [0, 1, "1"]]);
    assert.equal((await io.in(1).fetchSockets()).length, 3);
    const listing = await (await fetch(`${nodes[0].admin}/api/sockets`)).json();
    assert.deepEqual(listing.sockets.map(({ rooms }) => rooms), Array(4).fill(["1"]));

    io.socketsLeave(1);
    await post(nodes[0], "leave", { room: clients[1].id, rooms: ["1"] });
    await eventually(() => !io.sockets.sockets.get(clients[1].id).rooms.has("1"));
    toBoth(io, 1);
    assert.deepEqual(await news(io, ...clients), [[], [], ["1"], []]);
    assert.deepEqual(clients.map(({ id }) => [...io.sockets.sockets.get(id).rooms].slice(1)), [[], [], ["1"], []]);
  });

  test("both share one history, from which a socket gets the events for its own room and those of the HTTP API", async () => {
    const worker = await startWorker(nodes);
    await worker.starling.stored(() => toBoth(worker.io, 6));
    await post(nodes[0], "publish", { room: "6", event: "n", args: [0] });
    const clients = [];
    for (const room of [6, "6"]) {
      const [client, socket] = await connectTo(worker, nodes[0]);
      await worker.starling.join(socket, room, { last: 9 });
      clients.push(client);
    }
    toBoth(worker.io, 6);
    assert.deepEqual(await news(worker.io, ...clients), [[6, 0, 6], ["6", 0, "6"]]);
  });

  test("a replay to a member of one omits the events that were sent to the other", async () => {
    const { io, starling } = await startWorker(nodes, joinsRooms);
    const emitter = new Emitter({ url: nodes[0].admin });
    await starling.stored(() => toBoth(io, 5));
    toBoth(emitter, 5);
    await emitter.close();
    const clients = await members([5], ["5"], [5, "5"]);
    await eventually(() => clients.every((client, at) => received(client, "n").length >= [2, 2, 4][at]));
    assert.deepEqual(await news(io, ...clients), [[5, 5], ["5", "5"], [5, "5", 5, "5"]]);
  });

  test("recovery distinguishes them in missed events, and in missed bulk joins, leaves and disconnects", async () => {
    const { io } = await startWorker(nodes, joinsRooms, { recover: true });
    const [ann] = await members([2, "3", 4, "4"]);
    await news(io, ann);
    await Promise.all([next(io.sockets.sockets.get(ann.id), "disconnect"), ann.io.engine.close()]);
    io.in("2").disconnectSockets();
    io.in(2).socketsLeave([3, 4]);
    io.in("3").socketsJoin(8);
    const send = () => {
      for (const number of [2, 3, 4, 8]) toBoth(io, number);
      io.to(["2", "3"]).except(3).emit("n", "several");
    };
    send();
    await next(ann.connect(), "connect");
    send();
    const expected = [2, "3", "4", 8, "several"];
    assert.deepEqual([ann.recovered, ...(await news(io, ann))], [true, [...expected, ...expected]]);
    assert.deepEqual(io.sockets.sockets.get(ann.id).rooms, new Set([ann.id, 2, "3", "4", 8]));
  });

  test("a socket's rooms stay numbers or strings when it moves to another worker", async () => {
    const old = await startWorker(nodes, joinsRooms, { resume: true });
    const [ann] = await members([2, "3", 4, "4"]);
    const { io } = await startWorker(nodes, joinsRooms, { resume: true });
    await old.starling.close({ window: 0 });
    await eventually(() => io.sockets.sockets.has(ann.id));
    for (const number of [2, 3, 4]) toBoth(io, number);
    assert.deepEqual(await news(io, ann), [[2, "3", 4, "4"]]);
    assert.deepEqual(io.sockets.sockets.get(ann.id).rooms, new Set([ann.id, 2, "3", 4, "4"]));
  });
});
