// Carried links in each asynchronous mode of Python.

import assert from "node:assert/strict";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { isolate } from "../../support/machines.mjs";
import { WAIT_MS } from "../../support/service/instance.mjs";
import { script, Service } from "../../support/service/service.mjs";
import { until } from "../../support/wait.mjs";

await isolate();

const MODES = ["threading", "gevent", "eventlet", "asgi"];
const WORKER_PORT = 17947;
const cwd = fileURLToPath(new URL(".", import.meta.url));

test("every mode broadcasts without TCP, and loses nothing when UDP is cut", async (t) => {
  const service = new Service({ command: script("python", "drivers"), cwd }, { test: t });
  const machines = await Promise.all(MODES.map((mode) => service.machine(mode)));
  for (const machine of machines) await machine.block("tcp", WORKER_PORT);
  await service.list(...machines);
  const instances = await Promise.all(MODES.map((MODE, at) => service.start(machines[at], { env: { MODE } }).ready()));
  await instances[0].status(({ workers }) => workers.workers.filter(({ links }) => links === MODES.length).length === MODES.length);
  const clients = await Promise.all(instances.map((instance) => instance.connect()));
  const [sent, received] = [[], clients.map(() => MODES.map(() => []))];
  clients.forEach((client, at) => MODES.forEach((mode, from) => client.on(mode, (number) => received[at][from].push(number))));
  const logs = () => instances.map(({ program }) => program.output).join("\n");

  async function exchange() {
    for (let round = 0; round < 10; round++) {
      const number = sent.push(sent.length) - 1;
      await Promise.all(clients.map((client) => client.timeout(WAIT_MS).emitWithAck("send", number)));
    }
    await until(() => received.flat().every(({ length }) => length >= sent.length), WAIT_MS, () => `all events:\n${logs()}`);
    for (const numbers of received.flat()) assert.deepEqual(numbers, sent);
  }

  await exchange();
  for (const machine of machines) await machine.unblock();
  await machines[0].block("udp");
  await exchange();
  await exchange();
  assert.doesNotMatch(logs(), /Traceback/);
});
