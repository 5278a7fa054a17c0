// The clients of application.cjs, which record its events and call the operations of its adapter.

import { WAIT_MS } from "../../support/service/service.mjs";
import { until } from "../../support/wait.mjs";

/**
 * @typedef {import("socket.io-client").Socket & { events: unknown[], pid: number, call: Function }} Client
 * @typedef {import("../../support/service/instance.mjs").Instance} Instance
 */

/** Waits until `read` returns a value that equals `expected`. @param {() => unknown} read @param {unknown} expected */
export async function becomes(read, expected) {
  let actual;
  const isEqual = async () => (actual = JSON.stringify(await read())) === JSON.stringify(expected);
  await until(isEqual, WAIT_MS, () => `${read} to be ${JSON.stringify(expected)}, but it is ${actual}`);
}

/** @param {Instance} instance @param {Parameters<Instance["connect"]>[0]} [options] @returns {Promise<Client>} */
export async function clientOf(instance, options) {
  const events = [];
  const client = await instance.connect(options, (socket) => {
    socket.on("event", (value) => events.push(value)).on("identify", (reply) => reply(socket.id));
  });
  const call = (name, ...args) => client.timeout(WAIT_MS).emitWithAck("call", name, args);
  return Object.assign(client, { events, call, pid: await call("pid") });
}

/** Connects clients until so many processes have one, and returns all of them. @param {Instance} instance @param {number} count */
export async function clientsOfProcesses(instance, count) {
  const clients = [];
  const addClient = async () => clients.push(await clientOf(instance)) && new Set(clients.map(({ pid }) => pid)).size;
  await becomes(addClient, count);
  return clients;
}
