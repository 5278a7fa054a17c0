// Checks that each operation of an adapter, from each process, takes effect exactly once for the right clients.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { becomes, clientOf } from "./clients.mjs";

/** @typedef {import("./clients.mjs").Client} Client */

/** @param {Client[]} clients */
const idsOf = (clients) => clients.map(({ id }) => id).sort();

/** Runs all operations between two clients of each instance. @param {import("./clients.mjs").Instance[]} instances */
export async function checkInstances(instances, options = {}) {
  const connect = (instance) => ["websocket", "polling"].map((name) => clientOf(instance, { ...options, transports: [name] }));
  await checkOperations(await Promise.all(instances.flatMap(connect)));
}

/** Ends with the clients disconnected. @param {Client[]} clients all those of a namespace */
export async function checkOperations(clients) {
  const senders = [...new Map(clients.map((client) => [client.pid, client])).values()];
  for (const sender of senders) await becomes(() => sender.call("serverCount"), senders.length);
  for (const sender of senders) {
    assert.deepEqual((await sender.call("members", "all")).sort(), idsOf(clients));
    assert.deepEqual((await sender.call("acks")).sort(), idsOf(clients));
    assert.equal(await sender.call("ack"), sender.id);
    const others = senders.filter((other) => other !== sender).map(({ pid }) => pid);
    assert.deepEqual((await sender.call("peers")).sort(), others.sort());
    await checkBroadcasts(sender, clients);
    await checkMembership(sender, clients);
  }
  assert.deepEqual(clients.flatMap(({ events }) => events), []);
  clients.at(-1).emit("call", "ban", ["all"], () => {});
  await becomes(() => clients.filter(({ connected }) => connected).length, 0);
}

/**
 * Waits for one event at each recipient. A copy, or an event for another client, fails this or the next call.
 * @param {Client[]} recipients @param {unknown} value
 */
export async function received(recipients, value) {
  await becomes(() => recipients.filter(({ events }) => events.length > 0).length, recipients.length);
  for (const { events } of recipients) assert.deepEqual(events.splice(0), [value]);
}

/** @param {Client} sender @param {Client[]} clients */
async function checkBroadcasts(sender, clients) {
  const remote = clients.find(({ pid, io }) => pid !== sender.pid && io.engine.transport.name === "websocket");
  const broadcasts = [
    [["emit", "all", "to a room"], clients],
    [["emit", ["all", remote.id], "to two rooms"], clients],
    [["emit", remote.id, "to a socket"], [remote]],
    [["volatile", remote.id, "volatile"], [remote]],
    [["emit", "all", { bytes: Buffer.from([0, 255]) }], clients],
    [["others", "to the others"], clients.filter((client) => client !== sender)],
    [["local", "to this process"], clients.filter(({ pid }) => pid === sender.pid)],
    [["emit", [], "to the namespace"], clients],
  ];
  for (const [call, recipients] of broadcasts) {
    await sender.call(...call);
    await received(recipients, call.at(-1));
  }
}

/** @param {Client} sender @param {Client[]} clients */
async function checkMembership(sender, clients) {
  const room = randomUUID();
  const eventsOf = async (client) => (await client.call("roomEvents")).filter((event) => event.endsWith(room));
  await sender.call("join", room);
  for (const client of clients) await becomes(() => eventsOf(client), [`join-room ${room}`]);
  assert.deepEqual((await sender.call("members", room)).sort(), idsOf(clients));
  await sender.call("emit", room, "after the join");
  await received(clients, "after the join");
  await sender.call("leave", room);
  for (const client of clients) await becomes(() => eventsOf(client), [`join-room ${room}`, `leave-room ${room}`]);
  await sender.call("emit", room, "after the leave");
  await sender.call("emit", "all", "last");
  await received(clients, "last");
}

/** @param {import("./backends.mjs").Job} job @param {import("./clients.mjs").Instance[]} instances */
export async function checkJob(job, instances) {
  const clients = await Promise.all(instances.map((instance) => clientOf(instance)));
  job.socketsJoin("orders");
  for (const client of clients) await becomes(async () => (await client.call("rooms")).includes("orders"), true);
  job.to("orders").emit("event", "paid");
  await received(clients, "paid");
  job.in("orders").disconnectSockets();
  await becomes(() => clients.filter(({ connected }) => connected).length, 0);
  assert.deepEqual(clients.flatMap(({ events }) => events), []);
}
