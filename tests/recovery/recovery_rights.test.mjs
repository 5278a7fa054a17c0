// Who comes back to a session is asked again who it is, and what it may: a session is no way around either.

import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join as path } from "node:path";
import { after, before, describe, test } from "node:test";
import { ask, closeAll, connect, join } from "../support/client.mjs";
import { example, startCluster } from "../support/cluster.mjs";
import { Guest, Way, whyAnew } from "../support/returning.mjs";
import { until } from "../support/wait.mjs";

/** Everybody may do everything, but for what is said of a room. */
const rules = (room) => `
[auth]
anonymous = true

[drain]
window = "100ms"

[[namespace]]
name = "/"
recovery = true
allow_join = "anonymous"
allow_publish = "anonymous"
${room}
`;
const CLOSED = `
[[namespace.rooms]]
pattern = "club"
allow_join = "nobody"
`;

describe("who comes back is asked again (node/examples/verbs.rs)", () => {
  const folder = mkdtempSync(path(tmpdir(), "starling-rights-"));
  const file = path(folder, "starling.toml");
  const ways = [];
  let cluster;
  before(async () => {
    writeFileSync(file, rules(""));
    cluster = await startCluster(1, ["--config", file], {}, example("verbs"));
  });
  after(async () => {
    closeAll();
    ways.forEach((way) => way.close());
    await cluster?.stop();
    rmSync(folder, { recursive: true, force: true });
  });

  const as = (user) => ({ recovery: true, user });
  async function ann() {
    const way = await Way.to(cluster.nodes[0].url);
    const guest = await Guest.at(way.url, { transports: ["websocket"], auth: as("ann") });
    // Who is cut off on the way into a room, here those that the program puts everybody into, begins anew.
    await until(async () => (await ask(guest.socket, "rooms")).length === 2, 8_000, () => "both rooms");
    ways.push(way);
    return { way, guest };
  }

  test("who may not come in any more is refused, and the session waits for who may", async () => {
    const { way, guest } = await ann();
    guest.socket.auth = as("mallory");
    const refused = once(guest.socket, "connect_error");
    way.cut();
    assert.equal((await refused)[0].message, "you know why");
    assert.equal(guest.connects.length, 1);
    guest.socket.auth = as("ann");
    guest.socket.connect();
    assert.equal((await guest.connected(2)).recovered, true);
  });

  test("another user begins anew, whatever session it shows", async () => {
    const { way, guest } = await ann();
    guest.socket.auth = as("bob");
    way.cut();
    const back = await guest.connected(2);
    assert.equal(back.recovered, false);
    assert.equal(await whyAnew(cluster.nodes, back.id), "other_user");
  });

  test("who may not be in a room any more comes back without it, and is told", async () => {
    const { guest } = await ann();
    for (const room of ["club", "open"]) await join(guest.socket, room);
    const [node] = cluster.nodes;
    await node.stop();
    writeFileSync(file, rules(CLOSED));
    await node.start();
    assert.equal((await guest.connected(2)).recovered, true);
    await until(() => guest.values("room:removed").length > 0, 8_000, () => "room:removed");
    assert.deepEqual(guest.values("room:removed"), [{ room: "club", code: "forbidden" }]);
    const speaker = await connect(node.url, { auth: { user: "bob" } });
    for (const room of ["club", "open"]) speaker.emit("to many", [[room], []]);
    await until(() => guest.values("news").length > 0, 8_000, () => "what is said in the other room");
    assert.deepEqual(guest.values("news"), [[["open"], []]]);
  });
});
