// What an operator learns about instances: their departures, the findings of `doctor`, and a node that stays root.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { isolate } from "../../support/machines.mjs";
import { WAIT_MS } from "../../support/service/service.mjs";
import { until } from "../../support/wait.mjs";
import { connect, createChat, members } from "./chat.mjs";

await isolate();

async function doctor(instance, env) {
  const { code, stdout } = await instance.command(["doctor", "--json"], env);
  return { code, text: JSON.parse(stdout).findings.map(({ state, about, found }) => `${state} ${about}: ${found}`).join("\n") };
}

test("the peers count the clients of a stopped and of a lost instance once, and not those of one that returns", async (t) => {
  const { service, machines } = await createChat(t, 3);
  const env = { STARLING_SERVER__ADMIN_LISTEN: "0.0.0.0:3001" };
  const [first, stopped, lost] = await Promise.all(machines.map((machine) => service.start(machine, { env }).ready()));
  const headers = { authorization: `Bearer ${service.key("admin")}` };
  const get = async (path) => (await fetch(`http://${first.machine.address}:3001/api/${path}`, { headers })).json();
  const count = async (cause) => (await get("activity")).points.reduce((sum, { causes }) => sum + (causes[cause] ?? 0), 0);
  const counted = (cause, clients) => until(async () => (await sleep(300), (await count(cause)) === clients), WAIT_MS, () => `${clients} for ${cause}`);
  const trace = async (kind) => (await get(`trace?kind=${kind}`)).entries.map(({ text }) => text).join("\n");
  await members(first, 3);
  assert.match((await doctor(first)).text, /ok instance: on port 8080: healthy, in a cluster of 3/);

  await Promise.all([lost, lost, stopped, stopped, stopped].map(connect));
  await service.stop(stopped);
  await until(async () => (await sleep(300), (await get("activity")).points.some(({ departures }) => departures)), WAIT_MS);
  assert.equal(await count("deploy"), 3);
  assert.match(await trace("deploy"), /the instance web-1-\d+ has stopped; it had 3 clients/);

  await lost.machine.unplug();
  await counted("crash", 2);
  assert.match(await trace("crash"), /has crashed or is unreachable; it had 2 clients/);
  const { code, text } = await doctor(first);
  assert.match(text, /fail instance: .* is down/);
  assert.equal(code, 1);
  await lost.machine.plug();
  await counted("crash", 0);
  assert.match(await trace("deploy"), /is reachable again/);
  assert.doesNotMatch(service.output, /as root/);
});

test("a node warns if only it stays root, and doctor checks STARLING_CLUSTER while none runs", async (t) => {
  const { service, machines: [machine] } = await createChat(t, 1);
  // The capability lets the other user read this checkout.
  const entry = ["setpriv", "--reuid=65534", "--inh-caps=+dac_override", "--ambient-caps=+dac_override"];
  const instance = await service.start(machine, { command: [...entry, ...service.release.command] }).ready();
  await instance.program.printed(/as root, while the application runs as user 65534/);
  await instance.stop();
  const planned = await doctor(instance, service.cluster);
  assert.match(planned.text, /ok worker port: .*17947 is free\nok seed: .* is this node/);
  assert.equal(planned.code, 0, planned.text);
  assert.match((await doctor(instance, { ...service.cluster, STARLING_CLUSTER: "typo.test" })).text, /fail seed: typo.test/);
});
