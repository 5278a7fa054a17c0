// Under `starling start`, each node carries its processes' links over QUIC, and TCP takes over where that fails.

import assert from "node:assert/strict";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { Load, LOBBY } from "../../support/load/load.mjs";
import { isolate } from "../../support/machines.mjs";
import { waitFor } from "../../support/report.mjs";
import { LANGUAGES, OPEN_ADMIN_PORT, script, Service, WAIT_MS } from "../../support/service/service.mjs";

await isolate();

const APPLICATION = fileURLToPath(new URL("../../instances/server", import.meta.url));
const EXTENDED = fileURLToPath(new URL("server", import.meta.url));
const USERS_PER_INSTANCE = Number(process.env.USERS ?? 3);
const BROKEN = "worker_carried_links_broken_total";

/**
 * Starts `size` instances, each on its own test machine, and connects clients to them. `prepare` is called with each
 * machine first, and may return settings for that machine's instance.
 */
async function cluster(t, language, prepare = () => {}, size = 3) {
  const command = script(language, language === "node" ? EXTENDED : APPLICATION);
  const service = new Service({ command, env: OPEN_ADMIN_PORT }, { test: t });
  const machines = await Promise.all(Array.from({ length: size }, () => service.machine()));
  const changes = await Promise.all(machines.map(prepare));
  await service.list(...machines);
  const instances = await Promise.all(machines.map((machine, at) => service.start(machine, changes[at]).ready()));
  await service.healthy();
  const load = new Load({ settleMs: WAIT_MS });
  service.defer(() => load.close());
  await load.connect(instances.map(({ url }) => url), USERS_PER_INSTANCE);
  return { instances, load };
}

async function metric(instance, name) {
  const text = await instance.metrics();
  return Number(text.split("\n").find((line) => line.startsWith(`starling_${name} `)).split(" ")[1]);
}

/** Waits until an instance has this many links of the other instances' processes. */
function linked(instance, { quic = 0, tcp = 0 }) {
  const count = (transport) => metric(instance, `worker_links{transport="${transport}"}`);
  const holds = async () => assert.deepEqual({ quic: await count("quic"), tcp: await count("tcp") }, { quic, tcp }) ?? true;
  return waitFor(`the links of ${instance.url}`, holds, WAIT_MS);
}

const allOverQuic = (instances) => Promise.all(instances.map((instance) => linked(instance, { quic: instances.length - 1 })));

/** A sender for `load.emit`, which makes the application of an instance handle this event. */
async function senderAt(instance, event) {
  const socket = await instance.connect({ auth: { rooms: [] } });
  return { name: `${event}-${instance.url}`, send: (room, args) => socket.emitWithAck(event, room, ...args) };
}

/** Connects a client to the room `table`, and records the ids of the events that it receives. */
async function member(instance) {
  const [socket, ids] = [await instance.connect({ auth: { rooms: ["table"] } }), []];
  socket.on("event", (_kind, id) => ids.push(id));
  const has = (count) => waitFor(`${count} events at ${instance.url}`, () => ids.length >= count, WAIT_MS);
  return { socket, ids, has, send: (event, id, ...args) => socket.emitWithAck(event, "table", "move", id, ...args) };
}

async function assertNothingLost(load, users) {
  load.quiet();
  assert.deepEqual(await load.verify(users), []);
  assert.ok(load.checker.deliveries > 0);
  assert.deepEqual((users ?? load.users).filter((user) => user.wasDisconnected), []);
}

for (const language of LANGUAGES) {
  test(`${language}: events of any size cross a lossy network that allows only UDP`, async (t) => {
    const { instances, load } = await cluster(t, language, async (machine) => {
      await machine.block("tcp");
      await machine.loseUdp(1);
      await machine.setMtu(1280);
    });
    await allOverQuic(instances);
    const failovers = () => Promise.all(instances.map((it) => metric(it, 'member_changes_total{event="down"}')));
    const [before, sender] = [await failovers(), await senderAt(instances[0], "padded")];
    load.inTurn(50, (user) => user.request(LOBBY));
    for (let count = 0; count < 40; count++) await load.emit("large", sender, LOBBY, 50_000);
    await load.emit("huge", sender, load.users.at(-3).name, 10_000_000);
    await assertNothingLost(load);
    for (const instance of instances) assert.equal(await metric(instance, BROKEN), 0);
    assert.deepEqual(await failovers(), before);
    assert.match((await instances[0].command(["status"])).output, /links between instances: 6 over QUIC, 0 over TCP/);
  });

  test(`${language}: when UDP is cut under load, the links move to TCP and back, and lose nothing`, async (t) => {
    const { instances, load } = await cluster(t, language);
    const [cut, ...others] = instances;
    await allOverQuic(instances);
    load.inTurn(20, (user) => user.request(LOBBY));
    if (language === "node") {
      const senders = await Promise.all(instances.map((instance) => senderAt(instance, "relay")));
      load.every(50, (turn) => load.emit("relayed", senders[turn % senders.length], LOBBY));
    }
    await load.served();
    await cut.machine.block("udp");
    await linked(cut, { tcp: 2 });
    for (const instance of others) await linked(instance, { quic: 1, tcp: 1 });
    await cut.machine.unblock();
    await allOverQuic(instances);
    await load.served();
    await assertNothingLost(load);
    assert.match(cut.program.output, /a firewall may block UDP/);
  });
}

test("an instance with workers.links = tcp neither opens nor accepts carried links", async (t) => {
  const { instances, load } = await cluster(t, "node", (_, at) => ({ env: { STARLING_WORKERS__LINKS: at === 0 ? "tcp" : "auto" } }));
  await Promise.all(instances.map((instance, at) => linked(instance, at === 0 ? { tcp: 2 } : { quic: 1, tcp: 1 })));
  for (const user of load.users) user.request(LOBBY);
  await assertNothingLost(load);
  assert.match((await instances[1].command(["status"])).output, /2 over QUIC, 4 over TCP\n +\w{8} uses TCP to /);
});

test("the other instances notice a stalled process, get its last broadcasts, and do not wait for a killed node", async (t) => {
  const { instances, load } = await cluster(t, "node");
  const [faulty, healthy] = instances;
  await allOverQuic(instances);
  const pid = await (await senderAt(faulty, "pid")).send(null, []);
  const traced = (pattern) => waitFor(`${pattern}`, async () => {
    const { output } = await healthy.command(["trace", "--since", "10m"]);
    return output.match(pattern)?.length >= instances.length;
  }, WAIT_MS);
  process.kill(pid, "SIGSTOP");
  await traced(/has stopped replying/g);
  process.kill(pid, "SIGCONT");
  await traced(/replies again/g);

  await load.emit("last", await senderAt(faulty, "exit"), LOBBY);
  await assertNothingLost(load, load.users.filter(({ url }) => url !== faulty.url));
  const closed = () => metric(healthy, 'worker_links_ended_total{reason="closed"}');
  await waitFor("the end of the link", async () => (await closed()) === 1, WAIT_MS);

  await instances[2].machine.signal("KILL");
  // Silence would end the link with the reason `timeout`.
  await waitFor("the end of the killed instance's link", async () => (await closed()) === 2, WAIT_MS);
  assert.equal(await metric(healthy, BROKEN), 0);
});

test("a node stops waiting for an earlier event that cannot reach it, and closes no connection", async (t) => {
  const { instances, load } = await cluster(t, "node");
  await allOverQuic(instances);
  const [cause, effect, bystander] = await Promise.all(instances.map(member));
  const { machine } = instances[2];
  const chain = `chain input { type filter hook input priority 0; ip saddr ${instances[0].machine.address} drop; }`;
  assert.equal((await machine.run(["nft", `table ip cut { ${chain}; }`])).code, 0);
  await cause.send("request", 1);
  await effect.has(1);
  await effect.send("request", 2);
  await bystander.has(1);
  await machine.run(["nft", "delete table ip cut"]);
  await bystander.has(2);
  assert.deepEqual([bystander.ids, await metric(instances[2], "worker_cause_timeouts_total")], [[2, 1], 1]);
  assert.match(instances[2].program.output, /broadcasts are late/);
  for (const user of load.users) user.request(LOBBY);
  await assertNothingLost(load);
});

test("thousands of late joins close only the connection that one of them concerns", async (t) => {
  const { instances } = await cluster(t, "node");
  await allOverQuic(instances);
  const [teacher, writer, bystander, student] = await Promise.all([0, 1, 2, 2].map((at) => member(instances[at])));
  const users = Array.from({ length: Number(process.env.JOINS ?? 6000) }, () => `user:${crypto.randomUUID()}`);
  users[users.length / 2] = student.socket.id;
  const { machine } = instances[2];
  const chain = `chain input { type filter hook input priority 0; ip saddr ${instances[0].machine.address} drop; }`;
  assert.equal((await machine.run(["nft", `table ip cut { ${chain}; }`])).code, 0);
  while (users.length > 0) await teacher.socket.emitWithAck("enrol", users.splice(0, 3000), `course:${crypto.randomUUID()}`);
  await teacher.send("request", 1);
  await writer.has(1);
  await writer.send("request", 2);
  await waitFor("the event or a disconnect", () => bystander.ids.length > 0 || bystander.socket.disconnected, WAIT_MS);
  await machine.run(["nft", "delete table ip cut"]);
  assert.equal(await metric(instances[2], 'worker_gap_closes_total{cause="link"}'), 1);
  await bystander.has(2);
  assert.equal(student.ids.includes(2), false);
});

test("a node that was paused while its only peer stopped closes the clients that may have missed events", async (t) => {
  const { instances } = await cluster(t, "node", undefined, 2);
  await allOverQuic(instances);
  const [paused, leaving] = instances;
  const [reader, writer] = await Promise.all(instances.map(member));
  await paused.pause();
  for (let id = 0; id < 20; id++) await writer.send("padded", id, 100_000);
  await leaving.stop();
  await paused.resume();
  await waitFor("the disconnect", () => reader.socket.disconnected, WAIT_MS);
  assert.ok((await metric(paused, 'worker_gap_closes_total{cause="link"}')) > 0);
  assert.doesNotMatch(leaving.program.output, /data directory/);
});
