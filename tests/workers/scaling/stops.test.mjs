// An application that disconnects all its sockets on SIGTERM must not disconnect the users of other replicas.

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { isolate } from "../../support/machines.mjs";
import { WAIT_MS } from "../../support/service/service.mjs";
import { until } from "../../support/wait.mjs";
import { startReplicas, User, Users } from "./replicas.mjs";

await isolate();

for (const [language, FAREWELL, mode] of [["node", "all", "mesh"], ["node", "each", "mesh"], ["node", "each", "cluster"], ["python", "each", "mesh"]]) {
  test(`${language}, ${mode}: a stopping replica that disconnects ${FAREWELL} of its sockets leaves the others' users alone`, async (t) => {
    // Route each user to one replica. Otherwise the stopping replica may be relaying the connection of the other
    // replica's user, who would then be disconnected by the stop itself.
    const service = await startReplicas(language, 2, { test: t, mode, balancing: { routing: "user" }, env: { FAREWELL, STARLING_DRAIN__WINDOW: "100ms" } });
    const [staying, leaving] = service.instances;
    const [users, banned] = [new Users(service), new User(staying.url, { auth: { isBanned: true } })];
    service.defer(() => banned.socket.close());
    await users.fill(2);
    const others = users.at(staying.machine.name);
    const farewells = Promise.all(others.map(({ socket }) => once(socket, "farewell")));

    await service.stop(leaving);
    await farewells;
    // The next `news` event arrives after any disconnect that the stopped replica has sent.
    await once(others[0].socket, "news");
    assert.deepEqual(others.map(({ disconnects }) => disconnects), [0, 0]);
    await until(() => users.spread[0] === 4, WAIT_MS, () => `all users to return: ${users.spread}`);
    if (language !== "node") return;
    assert.match(leaving.program.output, /disconnects only its own clients/);
    assert.equal(banned.socket.active, false, "a call that names a room reaches all replicas");
    others[0].socket.emit("sign all out");
    await until(() => users.spread[0] === 0, WAIT_MS, () => "the call of a running replica to reach all users");
  });
}
