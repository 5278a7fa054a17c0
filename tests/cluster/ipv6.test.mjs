// Nodes that listen on [::] and advertise an IPv6 address, as pods of an IPv6 cluster do.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { networkInterfaces } from "node:os";
import { test } from "node:test";
import { connect, join, publish, received } from "../support/client.mjs";
import { fleet } from "../support/fleet.mjs";
import { saved } from "../support/scratch.mjs";

/** On a host without IPv6 the same listeners must work with IPv4 alone. */
const IP = Object.values(networkInterfaces()).flat().some(({ address }) => address === "::1") ? "::1" : "127.0.0.1";
const HOST = IP === "::1" ? "[::1]" : IP;

test("dual-stack nodes form a cluster and serve clients of both versions", async (t) => {
  const { start, ports } = await fleet(t, 3);
  const key = randomBytes(32).toString("hex");
  const keyFile = saved(key);
  const config = saved(`
    auth.anonymous = true
    cluster.expected_nodes = 3
    server.trusted_proxies = ["127.0.0.1"]
    limits.per_ip = 1
    admin.keys = [{ role = "admin", key_file = "${keyFile}" }]
    namespace = [{ name = "/", allow_join = "anonymous", allow_publish = "member" }]
  `);
  const advertised = [IP, `${IP}:${ports[1].mesh}`, `${HOST}:${ports[2].mesh}`];
  const nodes = await Promise.all(ports.map(({ client, admin, mesh }, n) => start(n, [`${HOST}:${ports[0].mesh}`], {
    config,
    "server.listen": `[::]:${client}`,
    "server.admin_listen": `[::]:${admin}`,
    "cluster.mesh_listen": `[::]:${mesh}`,
    "cluster.advertise": advertised[n],
  })));
  await Promise.all(nodes.map((node) => node.ready()));
  const [first] = nodes;
  await first.until(async () => (await first.run("status", "--key-file", keyFile)).code === 0, "to be healthy");
  first.key = key;
  assert.deepEqual((await first.cluster()).members.map(({ address }) => address), ports.map(({ mesh }) => `${HOST}:${mesh}`));

  const listener = await connect(`http://${HOST}:${ports[1].client}`, { transports: ["websocket"] });
  assert.equal((await fetch(`http://${HOST}:${ports[2].client}/socket.io/?EIO=4&transport=polling`)).status, 200);
  const messages = received(listener, "m");
  await join(listener, "room");
  // The IPv4 peer is a trusted proxy, so the limit of one session applies to the forwarded addresses.
  const from = (address) => connect(first.url, { transports: ["websocket"], extraHeaders: { "x-forwarded-for": address } });
  const [sender] = [await from("192.0.2.1"), await from("192.0.2.2")];
  await assert.rejects(from("::ffff:192.0.2.1"));
  await join(sender, "room");
  await publish(sender, "room", "m", [1]);
  await first.until(() => messages.length === 1, "to deliver the message");
});
