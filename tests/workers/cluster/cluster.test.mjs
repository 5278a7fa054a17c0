// A cluster from one name and one secret: how it forms, and what it reports when it cannot.

import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { get } from "node:https";
import { join } from "node:path";
import { describe, test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { freshFolder, saved } from "../../support/scratch.mjs";
import { LANGUAGES, newSecret } from "../../support/service/service.mjs";
import { connect, createChat, degraded, job, members, received, sharesRooms } from "./chat.mjs";

await isolate();

// These tests run concurrently, because they mostly wait for the node's timeouts.
describe("instances", { concurrency: 2 }, () => {
  test("with blocked UDP wait for a peer that replies over TCP, but not for a silent address", async (t) => {
    const { service, machines } = await createChat(t, 2);
    await machines[1].block("udp", 17946);
    const first = await service.start(machines[0]).ready();
    await degraded(first, /a firewall may block UDP port 17946/);
    // A platform may list only the instances that are ready.
    await service.list(machines[0]);
    const second = service.start(machines[1]);
    // The node prints this line a second time after its timeout for silent peers.
    await second.program.printed(/(not serving clients yet.*replies over TCP but not over UDP[^]*){2}/);
    assert.doesNotMatch(second.program.output, /serving without|the application serves/);
    await machines[1].unblock();
    await members(await second.ready(), 2);
    await sharesRooms(first, second);
  });

  test("with blocked TCP serve, report the port, and merge later", async (t) => {
    const { service, machines } = await createChat(t, 2);
    await machines[1].block("tcp", 17947);
    const env = { STARLING_WORKERS__LINKS: "tcp" };
    const instances = await Promise.all(machines.map((machine) => service.start(machine, { env }).ready()));
    for (const instance of instances) {
      await degraded(instance, /TCP port 17947/);
      await connect(instance);
    }
    await machines[1].unblock();
    for (const instance of instances) {
      await instance.status(({ healthy, workers }) => healthy && workers.workers.every(({ links }) => links === 2));
    }
    await sharesRooms(...instances);
  });

  test("share rooms and jobs in the middle of a rotation, and keep the secret from the application", async (t) => {
    const { service, machines: [a, b, runner] } = await createChat(t, 3);
    await service.list(a, b);
    const [old, next] = [service.cluster.STARLING_SECRET, newSecret()];
    const file = { STARLING_SECRET: undefined, STARLING_SECRET_FILE: saved(`\ufeff"${next}",\r\n${old}\r\n`) };
    const instances = await Promise.all([service.start(a, { env: { STARLING_SECRET: `${old},${next}` } }).ready(), service.start(b, { env: file }).ready()]);
    const clients = await sharesRooms(...instances);
    for (const language of LANGUAGES) {
      for (const env of [{}, { ...file, STARLING_CLUSTER: `${runner.address}, ${b.address}:17946` }]) {
        assert.equal((await service.runJob(job(language, env), runner)).output, "2\n");
        await received(clients, [language]);
      }
    }
    clients[0].emit("job", "child");
    await received(clients, ["child"]);
    const restart = await instances[0].command(["restart", "--update-env"], { ...service.cluster, UPDATED: "1" });
    assert.equal(restart.code, 0, restart.output);
    const inherited = await Promise.all(instances.map(async ({ url }) => (await fetch(url)).text()));
    assert.match(inherited[0], /UPDATED/);
    assert.doesNotMatch(inherited.join(), new RegExp(`"STARLING_SECRET|${old}|${next}`));
  });

  test("with another secret do not become ready, and halt no other instance or job", async (t) => {
    const { service, machines: [b, a, c] } = await createChat(t, 3);
    await service.list(a);
    const first = await service.start(a).ready();
    await service.list(a, b);
    const stranger = service.start(b, { env: { STARLING_SECRET: newSecret() } });
    await stranger.program.printed(/has another secret/);
    await degraded(first, /has another secret/);
    await service.list(a, b, c);
    const clients = await sharesRooms(first, await service.start(c).ready());
    for (const language of LANGUAGES) {
      const refused = await service.runJob(job(language, { STARLING_SECRET: newSecret() }), c);
      assert.match(refused.output, /has another STARLING_SECRET/);
      assert.equal((await service.runJob(job(language), c)).output, "2\n");
      await received(clients, [language]);
    }
    // A job sends nothing to a node that has not proved the secret.
    assert.doesNotMatch(first.program.output + stranger.program.output, /without the worker key/);
    // The line is repeated after the wait for silent peers has ended.
    await stranger.program.printed(/not serving clients yet[^]*not serving clients yet/);
    assert.equal(await stranger.isReady(), false);
    await service.list(b);
    await stranger.ready();
  });

  test("serve while the name does not resolve, merge when it does, and forget a dead one", async (t) => {
    const { service, machines: [a, b] } = await createChat(t, 2);
    await service.list();
    const [first, second] = await Promise.all([a, b].map((machine) => service.start(machine).ready()));
    await degraded(first, /does not resolve/);
    await service.list(a, b);
    await first.status(({ healthy, workers }) => healthy && workers.workers.every(({ links }) => links === 2));
    await sharesRooms(first, second);
    await b.remove();
    await first.status(({ complaints }) => /is down/.test(complaints.join()));
    await service.list(a);
    await members(first, 1);
  });

  test("draw another number after a collision, and keep that on a disk", async (t) => {
    const { service, machines: [a, b] } = await createChat(t, 2);
    await service.list(a);
    const first = await service.start(a).ready();
    const [{ ordinal }] = await members(first, 1);
    const disk = { STARLING_STORE__DIR: freshFolder() };
    // The record of an empty directory stands in for the first draw.
    writeFileSync(join(disk.STARLING_STORE__DIR, "node"), `${ordinal} web-1\n`);
    await service.list(a, b);
    const second = await service.start(b, { env: disk }).ready();
    await second.program.printed(/drew another/);
    await sharesRooms(first, second);
    const names = async () => (await members(first, 2)).map(({ node }) => node);
    const before = await names();
    assert.equal(new Set(before).size, 2);
    assert.equal(await second.program.stop("SIGINT"), 0);
    await service.start(b, { env: disk }).ready();
    assert.deepEqual(await names(), before);
  });

  test("serve only the worker key at the worker port, which follows the port in the name", async (t) => {
    const { service, machines: [machine] } = await createChat(t, 1);
    await service.start(machine, { env: { STARLING_CLUSTER: `${service.cluster.STARLING_CLUSTER}:5000` } }).ready();
    const status = async (path, role) => {
      const options = { rejectUnauthorized: false, agent: false, headers: { authorization: `Bearer ${service.key(role)}` } };
      const [response] = await once(get(`https://${machine.address}:5001${path}`, options), "response");
      return response.resume().statusCode;
    };
    assert.equal(await status("/api/count", "worker"), 200);
    assert.equal(await status("/api/cluster", "worker"), 403);
    assert.equal(await status("/api/cluster", "admin"), 401);
    assert.equal(await status("/metrics", "no"), 401);
    await assert.rejects(fetch(`http://${machine.address}:5001/livez`));
  });

  test("refuse unusable variables, without showing the secret", async (t) => {
    const { service, machines: [machine] } = await createChat(t, 1);
    const secret = service.cluster.STARLING_SECRET;
    for (const [env, message] of [
      [{ STARLING_SECRET: secret.slice(0, 31) }, /too short/],
      [{ STARLING_SECRET: `${secret}\n${newSecret()}` }, /separate two secrets by a comma/],
      [{ STARLING_SECRET: [secret, newSecret(), newSecret()].join() }, /holds 3 secrets/],
      [{ STARLING_SECRET: "" }, /STARLING_CLUSTER needs STARLING_SECRET/],
      [{ STARLING_SECRET: "", STARLING_SECRET_FILE: "missing" }, /STARLING_SECRET_FILE: cannot read/],
      [{ STARLING_SECRET_FILE: saved(secret) }, /only one of/],
      [{ STARLING_CLUSTER: "" }, /STARLING_SECRET needs STARLING_CLUSTER/],
      [{ STARLING_CLUSTER: "http://chat.test" }, /needs HOST or HOST:PORT/],
    ]) {
      const { program } = service.start(machine, { env });
      await program.printed(message);
      assert.notEqual(await program.exited, 0);
      assert.ok(!program.output.includes(secret.slice(0, 31)));
    }
  });
});
