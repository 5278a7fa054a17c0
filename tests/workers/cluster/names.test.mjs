// Which instances a cluster's name joins, with the name servers and the hosts files of containers.

import { createSocket } from "node:dgram";
import { once } from "node:events";
import { test } from "node:test";
import { addAddresses, HOST, isolate, setRecords } from "../../support/machines.mjs";
import { saved } from "../../support/scratch.mjs";
import { programOf } from "../../support/service/release.mjs";
import { LANGUAGES } from "../../support/service/service.mjs";
import { createChat, degraded, job, members, received, sharesRooms } from "./chat.mjs";

await isolate();

/** A name server that replies to each query with this code and no records, or never. */
async function nameServer(t, address, code) {
  await addAddresses(address);
  const socket = createSocket("udp4").on("message", (query, from) => {
    if (code) socket.send(Buffer.from([query[0], query[1], 0x81, 0x80 | code, ...query.subarray(4)]), from.port, from.address);
  });
  await once(socket.bind(53, address), "listening");
  t.after(() => socket.close());
  return address;
}

/** Starts an instance that has its own files in /etc. */
function startWith(service, machine, files) {
  const mounts = Object.entries(files).map(([name, text]) => `mount --bind ${saved(`${text}\n`)} /etc/${name};`);
  const enter = ["unshare", "--mount", "sh", "-ec", `${mounts.join("")} exec "$@"`, "sh"];
  const command = [...enter, programOf(service.release), "start", "--", ...service.release.command];
  return service.start(machine, { mode: "stock", command, env: service.cluster }).ready();
}

test("a name with an underscore joins containers that have it as their host name, and several name servers", async (t) => {
  const { service, machines } = await createChat(t, 2);
  service.cluster.STARLING_CLUSTER = "chat_api";
  await service.list(...machines);
  const [silent, refusing, denying] = await Promise.all([0, 5, 3].map((code, index) => nameServer(t, `10.77.0.${10 + index}`, code)));
  const start = (machine, first) =>
    startWith(service, machine, {
      hosts: `${machine.address} chat_api`,
      "resolv.conf": [first, HOST, denying].map((address) => `nameserver ${address}`).join("\n"),
    });
  const instances = await Promise.all([start(machines[0], silent), start(machines[1], refusing)]);
  for (const instance of instances) await members(instance, 2);
  const clients = await sharesRooms(...instances);
  for (const language of LANGUAGES) {
    await service.runJob(job(language));
    await received(clients, [language]);
  }
  // One instance that resolves the name is enough for a link, so each must also notice a new record.
  await service.list(...machines, await service.machine());
  for (const instance of instances) await instance.status(({ complaints }) => /has replied at the seed/.test(complaints.join()));
});

test("two services with one secret stay apart, until each name lists both instances", async (t) => {
  const { service, machines: [a, b] } = await createChat(t, 2);
  await service.list(a);
  const staff = await service.start(a).ready();
  await service.list(a, b);
  await setRecords("shop.test", [b.address]);
  const shop = await service.start(b, { env: { STARLING_CLUSTER: "shop.test" } }).ready();
  await degraded(staff, /belongs to another service/);
  await shop.program.printed(/give each service its own secret/);
  await members(shop, 1);
  const clients = [...(await sharesRooms(staff)), ...(await sharesRooms(shop))];
  // This must precede the link, on which the workers resend their last broadcasts.
  for (const client of clients) client.emit("text", "last");
  await received(clients, ["last"]);
  await setRecords("shop.test", [a.address, b.address]);
  for (const instance of [staff, shop]) await members(instance, 2);
});
