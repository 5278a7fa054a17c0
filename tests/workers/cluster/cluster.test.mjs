// A cluster from one name and one secret: how it forms, and what it reports when it cannot.

import assert from "node:assert/strict";
import { createHmac } from "node:crypto";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { get } from "node:https";
import { join } from "node:path";
import { describe, test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { freshFolder, saved } from "../../support/scratch.mjs";
import { JOBS, newSecret, received, Service } from "./service.mjs";

await isolate();

// Most of the time passes in the node's own waits.
describe("instances", { concurrency: 2 }, () => {
  for (const [protocol, port] of [["udp", 17946], ["tcp", 17947]]) {
    test(`with blocked ${protocol} serve, report the port, and merge later`, async (t) => {
      const service = new Service(t);
      const machines = await service.machines(2);
      await machines[1].block(protocol, port);
      const instances = await Promise.all(machines.map((machine) => service.start(machine).ready()));
      for (const instance of instances) {
        await instance.degraded(new RegExp(`${protocol.toUpperCase()} port ${port}`));
        await service.client(instance);
      }
      await machines[1].unblock();
      for (const instance of instances) {
        await instance.status(({ healthy, workers }) => healthy && workers.workers.every(({ links }) => links === 2));
      }
      await service.sharesRooms(...instances);
    });
  }

  test("share rooms and jobs in the middle of a rotation, and keep the secret from the application", async (t) => {
    const service = new Service(t);
    const [a, b, runner] = await service.machines(3);
    await service.list(a, b);
    const [old, next] = [service.env.STARLING_SECRET, newSecret()];
    const file = { STARLING_SECRET: undefined, STARLING_SECRET_FILE: saved(`\ufeff"${next}",\r\n${old}\r\n`) };
    const instances = await Promise.all([service.start(a, { STARLING_SECRET: `${old},${next}` }).ready(), service.start(b, file).ready()]);
    const clients = await service.sharesRooms(...instances);
    for (const language of Object.keys(JOBS)) {
      for (const env of [{}, { ...file, STARLING_CLUSTER: `${runner.address}, ${b.address}:17946` }]) {
        assert.equal((await service.job(runner, language, env)).output, "2\n");
        await received(clients, [language]);
      }
    }
    clients[0].emit("job", "child");
    await received(clients, ["child"]);
    const restart = await instances[0].command(["restart", "--update-env"], { ...service.env, UPDATED: "1" });
    assert.equal(restart.code, 0, restart.output);
    const inherited = await Promise.all(instances.map(async ({ url }) => (await fetch(url)).text()));
    assert.match(inherited[0], /UPDATED/);
    assert.doesNotMatch(inherited.join(), new RegExp(`STARLING_SECRET|${old}|${next}`));
  });

  test("with another secret do not become ready, and halt no other instance or job", async (t) => {
    const service = new Service(t);
    const [b, a, c] = await service.machines(3);
    await service.list(a);
    const first = await service.start(a).ready();
    await service.list(a, b);
    const stranger = service.start(b, { STARLING_SECRET: newSecret() });
    await stranger.program.printed(/has another secret/);
    await first.degraded(/has another secret/);
    await service.list(a, b, c);
    const clients = await service.sharesRooms(first, await service.start(c).ready());
    for (const language of Object.keys(JOBS)) {
      const refused = await service.job(c, language, { STARLING_SECRET: newSecret() });
      assert.match(refused.output, /has another STARLING_SECRET/);
      assert.equal((await service.job(c, language)).output, "2\n");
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
    const service = new Service(t);
    const [a, b] = await service.machines(2);
    await service.list();
    const [first, second] = await Promise.all([a, b].map((machine) => service.start(machine).ready()));
    await first.degraded(/does not resolve/);
    await service.list(a, b);
    await first.status(({ healthy, workers }) => healthy && workers.workers.every(({ links }) => links === 2));
    await service.sharesRooms(first, second);
    await b.remove();
    await first.status(({ complaints }) => /is down/.test(complaints.join()));
    await service.list(a);
    await first.healthy(1);
  });

  test("draw another number after a collision, and keep that on a disk", async (t) => {
    const service = new Service(t);
    const [a, b] = await service.machines(2);
    await service.list(a);
    const first = await service.start(a).ready();
    const [{ ordinal }] = await first.healthy(1);
    const disk = { STARLING_STORE__DIR: freshFolder() };
    // The record of an empty directory stands in for the first draw.
    writeFileSync(join(disk.STARLING_STORE__DIR, "node"), `${ordinal} web-1\n`);
    await service.list(a, b);
    const second = await service.start(b, disk).ready();
    await second.program.printed(/drew another/);
    await service.sharesRooms(first, second);
    const names = async () => (await first.healthy(2)).map(({ node }) => node);
    const before = await names();
    assert.equal(new Set(before).size, 2);
    assert.equal(await second.program.stop("SIGINT"), 0);
    await service.start(b, disk).ready();
    assert.deepEqual(await names(), before);
  });

  test("serve only the worker key at the worker port, which follows the port in the name", async (t) => {
    const service = new Service(t);
    const [machine] = await service.machines(1);
    await service.start(machine, { STARLING_CLUSTER: `${service.env.STARLING_CLUSTER}:5000` }).ready();
    const status = async (path, role) => {
      const key = createHmac("sha256", service.env.STARLING_SECRET).update(`starling ${role} key`).digest("base64url");
      const options = { rejectUnauthorized: false, agent: false, headers: { authorization: `Bearer ${key}` } };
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
    const service = new Service(t);
    const [machine] = await service.machines(1);
    const secret = service.env.STARLING_SECRET;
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
      const { program } = service.start(machine, env);
      await program.printed(message);
      assert.notEqual(await program.exited, 0);
      assert.ok(!program.output.includes(secret.slice(0, 31)));
    }
  });
});
