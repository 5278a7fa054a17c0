// The application is told what happens in a cluster: sockets, rooms, members, messages, and who was lost with a node.

import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join as path } from "node:path";
import { after, before, describe, test } from "node:test";
import { Backend, signature } from "../support/backend.mjs";
import { closeAll, connect, done, freshRoom, join, publish, range } from "../support/client.mjs";
import { startCluster } from "../support/cluster.mjs";
import { until } from "../support/wait.mjs";

const WAIT_MS = 30_000;

describe("webhooks of two nodes", () => {
  const folder = mkdtempSync(path(tmpdir(), "starling-webhooks-"));
  const backend = new Backend(path(folder, "secret"));
  let cluster;
  let nodes;

  before(async () => {
    await backend.start();
    const file = path(folder, "starling.toml");
    writeFileSync(file, `
[auth]
anonymous = true

# All clients have one address.
[limits]
per_ip_rate = 0

[cluster]
presence_ghost = "1s"

[backend]
secret_file = "${path(folder, "secret")}"

[backend.webhooks]
url = "${backend.url}"
events = [
  "socket.connected", "socket.disconnected", "room.occupied", "room.vacated", "member.joined", "member.left", "message.published",
]

[[namespace]]
name = "/"
allow_join = "anonymous"
allow_publish = "member"
allow_presence = "member"
`);
    cluster = await startCluster(2, ["--config", file]);
    ({ nodes } = cluster);
  });
  after(async () => {
    closeAll();
    await cluster?.stop();
    await backend.stop();
    rmSync(folder, { recursive: true, force: true });
  });

  /** Everything that was told so far, once each, without what is different each time. */
  const told = () => {
    const events = backend.calls.flatMap(({ body }) => body.events);
    const once = [...new Map(events.map((event) => [event.id, event])).values()];
    return once.map(({ id, node, time_ms, namespace, epoch, ...event }) => event);
  };
  const about = (what) => told().filter((event) => Object.values(event).includes(what));
  const hears = (what, ...types) =>
    until(() => about(what).length >= types.length, WAIT_MS, () => `${types} of ${what}, got ${JSON.stringify(about(what))}`)
      .then(() => assert.deepEqual(about(what).map(({ type }) => type), types));

  /** A room that the first node owns: what its members do is known there at once. */
  async function ownRoom() {
    for (;;) {
      const room = freshRoom();
      const { ring } = await (await fetch(`${nodes[0].admin}/api/rooms/${room}`)).json();
      if (ring.owner === nodes[0].name) return room;
    }
  }

  test("a socket comes, joins, publishes, leaves and goes, and that is told in this order", async () => {
    const [socket, room] = [await connect(nodes[0].url), await ownRoom()];
    const { id } = socket;
    await join(socket, room);
    const { offset } = await publish(socket, room, "said", [1, { file: Buffer.from("hi") }]);
    await done(socket, "room:leave", { room });
    socket.disconnect();
    await hears(id, "socket.connected", "member.joined", "member.left", "socket.disconnected");
    const [message] = about("message.published");
    assert.deepEqual(message, { type: "message.published", room, offset, event: "said", args: [1, { file: { $base64: "aGk=" } }] });
    assert.equal(about(id).at(-1).reason, "left");
    const [{ headers, raw }] = backend.calls;
    assert.equal(headers["x-starling-signature"], signature(backend.secret, headers["x-starling-timestamp"], raw));
  });

  test("a room is occupied once for the cluster, and vacated when nobody has been in it for a while", async () => {
    const room = await ownRoom();
    const here = await connect(nodes[0].url);
    for (const socket of [here, await connect(nodes[0].url)]) await join(socket, room);
    const rooms = () => about(room).map(({ type }) => type).filter((type) => type.startsWith("room."));
    await until(() => rooms().length === 1, WAIT_MS, () => "the room to be occupied");
    closeAll();
    const again = await connect(nodes[0].url);
    await join(again, room);
    again.disconnect();
    await until(() => rooms().length > 1, WAIT_MS, () => "the room to be vacated");
    assert.deepEqual(rooms(), ["room.occupied", "room.vacated"], "whoever came back at once had not left");
  });

  test("what is told while the application is away comes when it is back", async () => {
    await backend.stop();
    const { id } = await connect(nodes[0].url);
    await until(async () => (await nodes[0].metric("starling_webhook_events_total", { result: "failed" })) > 0, WAIT_MS, () => "a vain attempt");
    await backend.start();
    await hears(id, "socket.connected");
  });

  test("of a node that was killed the others tell who was lost", async () => {
    const [left, stays] = [await connect(nodes[1].url), await connect(nodes[0].url)];
    const leftId = left.id;
    left.disconnect();
    await hears(leftId, "socket.connected", "socket.disconnected");
    const lost = await Promise.all(range(0, 30).map(() => connect(nodes[1].url)));
    const ids = lost.map(({ id }) => id);
    // Whoever the application has heard of is known elsewhere, however soon after that its node dies.
    await until(() => ids.some((id) => about(id).length > 0), WAIT_MS, () => "the first to be told");
    await nodes[1].stop("SIGKILL");
    const known = ids.filter((id) => about(id).length > 0);
    const ended = () => known.filter((id) => about(id).some(({ inferred }) => inferred));
    await until(() => ended().length === known.length, WAIT_MS, () => `${known.length} ends to be told, got ${ended().length}`);
    const [end] = about(known[0]).filter(({ inferred }) => inferred);
    assert.deepEqual(end, { type: "socket.disconnected", socket: known[0], inferred: true });
    assert.equal(about(leftId).length, 2, "whoever left before was not lost");
    assert.ok(!about(stays.id).some(({ type }) => type === "socket.disconnected"));
  });
});
