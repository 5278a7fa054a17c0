// Sessions whose node and worker are lost together, by a partition and by a power failure.

import assert from "node:assert/strict";
import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { LANGUAGES, PYTHONPATH, script, WAIT_MS } from "../../support/service/service.mjs";
import { until } from "../../support/wait.mjs";
import { connect, createChat, received } from "./chat.mjs";

await isolate();

const call = (client, action, ...args) => client.timeout(WAIT_MS).emitWithAck("do", action, args);

/** Makes a client lose its connection without its node noticing. */
function vanish(t, { io: { engine } }) {
  const { ws } = engine.transport;
  t.after(() => ws.terminate());
  engine.transport.doClose = () => {};
  engine.transport.onError("cut");
}

/** Resolves to whether the client has recovered, whether it is in the room, and its cart. */
async function moveTo({ url }, client) {
  client.io.uri = url;
  client.connect();
  await until(() => client.connected, WAIT_MS, () => `a connection to ${url}`);
  return [client.recovered, ...(await call(client, "show", client.id))];
}

const KEPT = [true, true, "book"];
const NEW = [false, false, null];

for (const language of LANGUAGES) {
  test(`a quiet session survives its machine, and a changed one begins anew (${language})`, async (t) => {
    const { service, machines } = await createChat(t, 3);
    // The processes then link from another address than that of their private ports.
    const env = ({ address }) => ({ PYTHONPATH, STARLING_SERVER__ADMIN_LISTEN: `${address}:9000` });
    const start = (machine) => service.start(machine, { command: script(language, "sessions"), flags: ["--recover"], env: env(machine) }).ready();
    const [a, b, c] = await Promise.all(machines.map(start));
    await a.program.printed(/the application serves/);
    const isLinked = ({ workers }) => workers.length === 3 && workers.every(({ links }) => links === 3);
    const settled = () => c.status(({ cluster, workers }) => cluster.safe_to_lose_one && isLinked(workers));
    await settled();
    const clients = await Promise.all([a, a, a, a, a, a, c].map(connect));
    const [quiet, deaf, busy, leaver, removed, operator, bystander] = clients;
    const ids = new Map(clients.map((client) => [client, client.id]));
    for (const client of clients) await call(client, "keep", client.id, "book");
    for (const client of [deaf, busy, removed]) vanish(t, client);
    await call(operator, "send", ids.get(deaf), "direct");
    await call(operator, "rest");
    await call(operator, "stream", ids.get(busy));
    await call(operator, "broadcast", "before");
    await received([quiet, leaver, bystander], ["before"]);

    for (const protocol of ["tcp", "udp"]) await a.machine.block(protocol);
    await call(leaver, "leave", leaver.id);
    for (const client of [leaver, quiet]) vanish(t, client);
    await call(operator, "leave", ids.get(removed));
    await call(bystander, "broadcast", "after");
    const results = await Promise.all([quiet, deaf, busy, leaver, removed].map((client) => moveTo(b, client)));
    // Neither the last client nor any node on this side can know of its leave yet.
    assert.deepEqual(results, [KEPT, KEPT, NEW, NEW, KEPT]);
    await received([quiet, bystander], ["after"]);
    await received([deaf], ["direct", "before", "after"]);
    await c.program.printed(/the node on its machine is down/);

    await a.machine.unblock();
    await until(() => !removed.connected, WAIT_MS, () => "the end of the session that has left its room");
    assert.deepEqual(await moveTo(b, removed), NEW);

    // A power failure differs only for the nodes, so one language is enough.
    if (language !== "node") return;
    await settled();
    await call(quiet, "rest");
    await b.machine.remove();
    vanish(t, quiet);
    await call(bystander, "broadcast", "last");
    assert.deepEqual(await moveTo(c, quiet), KEPT);
    await received([quiet, bystander], ["last"]);
  });
}
