// Hooks and webhooks against a backend that replies as web frameworks do, restarts, and closes idle connections.

import assert from "node:assert/strict";
import { once } from "node:events";
import { after, afterEach, before, beforeEach, describe, test } from "node:test";
import { io } from "socket.io-client";
import { Backend } from "../support/backend.mjs";
import { MODES, ask, closeAll, closeLater, connect, freshRoom, gets, join, range, received } from "../support/client.mjs";
import { startCluster } from "../support/cluster.mjs";
import { saved } from "../support/scratch.mjs";
import { until } from "../support/wait.mjs";

const WAIT_MS = 20_000;
const status = (code, body = "") => (response) => response.writeHead(code).end(body);
const logs = (node, pattern) =>
  until(() => node.log.some((line) => pattern.test(line)), WAIT_MS, () => `${pattern} in\n${node.log.join("\n")}`);

/** A backend and a cluster for the tests of one `describe`; `settings` gets the backend's URL. */
function withCluster(size, settings) {
  const secretFile = saved("");
  const world = { backend: new Backend(secretFile) };
  before(async () => {
    await world.backend.start();
    const file = saved(`
auth.anonymous = true
socketio.max_payload = "8MiB"
limits = {per_ip_rate = 0, messages_per_second = 0, bytes_per_second = "0B", rooms_per_socket = 20}
[backend]
secret_file = "${secretFile}"
${settings(world.backend.url)}
[[namespace]]
name = "/"
allow_join = "anonymous"
allow_publish = "member"
[[namespace]]
name = "/recovering"
allow_join = "anonymous"
recovery = "always"
`);
    world.cluster = await startCluster(size, ["--shards", "2", "--config", file]);
    [world.node] = world.cluster.nodes;
  });
  beforeEach(() => Object.assign(world.backend, { calls: [], answer: () => ({}) }));
  afterEach(closeAll);
  after(async () => {
    await world.cluster?.stop();
    await world.backend.stop();
  });
  return world;
}

describe("hook replies on two nodes", () => {
  const world = withCluster(2, (url) => `url = "${url}"\nhooks = ["connect", "event"]\ntimeout = "10s"`);
  const { backend } = world;
  /** The backend replies to an event with that event's argument. */
  const mirror = () => (backend.answer = ({ args }) => args?.[0] ?? {});

  test("every client gets the emits of a reply in order, before the ack and before those of the next reply", async () => {
    mirror();
    const rooms = range(0, 4).map(freshRoom);
    const sockets = await Promise.all(range(0, 4).map((n) => connect(world.cluster.nodes[n % 2].url)));
    for (const socket of sockets) for (const room of rooms) await join(socket, room);
    const [heard, ids] = [sockets.map((socket) => received(socket, "n")), sockets.map(({ id }) => id)];
    const targets = [rooms[0], undefined, rooms[1], ids, rooms[2], rooms[2], [rooms[3], rooms[0]], undefined, rooms[1]];
    const [own, others] = [[], []];
    for (const round of range(0, 6)) {
      const emit = targets.map((to, at) => ({ to, event: "n", args: [`${round}.${at}`] }));
      sockets[0].emit("run", { emit }, () => heard[0].push(`ack ${round}`));
      own.push(...emit.map(({ args }) => args[0]), `ack ${round}`);
      others.push(emit.filter(({ to }) => to).map(({ args }) => args[0]));
    }
    await until(() => heard[0].length === own.length, WAIT_MS, () => `${own.length} events, got ${heard[0].length}`);
    assert.deepEqual(heard[0], own);
    for (const list of heard.slice(1)) {
      await gets(list, others.flat().length);
      for (const [round, expected] of others.entries()) {
        assert.deepEqual(list.filter((text) => text.startsWith(`${round}.`)), expected);
      }
    }
  });

  test("an event sent at connect waits for the rooms of the connect reply", async () => {
    const rooms = range(0, 15).map(freshRoom);
    backend.answer = () => ({ join: rooms });
    const socket = closeLater(io(world.node.url, { forceNew: true, transports: ["websocket"] }));
    assert.equal((await ask(socket, "room:publish", { room: rooms.at(-1), event: "x", args: [] })).ok, true);
  });

  test("a reply may have thousands of emits, and an emit hundreds of rooms", async () => {
    mirror();
    const [socket, rooms] = [await connect(world.node.url), range(0, 200).map(freshRoom)];
    for (const at of [3, 100, 199]) await join(socket, rooms[at]);
    const heard = received(socket, "n");
    await ask(socket, "run", { emit: [{ to: [...rooms, socket.id], event: "n" }, ...range(0, 5_000).map(() => ({ event: "n" }))] });
    await gets(heard, 5_001);
  });

  test("a client that recovers its session gets a missed broadcast to hundreds of rooms once", async () => {
    mirror();
    // "r13-0" is an edge case: its hash begins with the letter that, between nodes, marks a restored message.
    const rooms = ["r13-0", ...range(1, 150).map(freshRoom)];
    const [sender, socket] = await Promise.all([0, 1].map(() => connect(world.node.url, { transports: ["websocket"] }, "/recovering")));
    for (const at of [0, 149]) await join(socket, rooms[at]);
    const heard = received(socket, "n");
    const emit = (to, n) => ask(sender, "run", { emit: [{ to, event: "n", args: [n] }] });
    await emit(rooms, "live");
    await gets(heard, 1);
    const gone = once(socket, "disconnect");
    socket.io.engine.close();
    await gone;
    await emit(rooms, "missed");
    await once(socket.connect(), "connect");
    await gets(heard, 2);
    assert.deepEqual([socket.recovered, heard], [true, ["live", "missed"]]);
  });

  test("any 2xx without content is a success", async () => {
    for (const reply of [status(200), status(201, '{"join":null}'), status(202, "Accepted"), status(200, "null")]) {
      backend.answer = () => reply;
      assert.equal(await ask(await connect(world.node.url), "x"), undefined);
    }
  });

  test("calls carry the query, whether an ack is wanted, and numeric event names", async () => {
    const socket = await connect(world.node.url, { query: { board: "a b&ä" } });
    socket.emit(7);
    await ask(socket, "x");
    assert.deepEqual(backend.asked("connect")[0].query, { board: "a b&ä" });
    assert.deepEqual(backend.asked("event").map(({ event, ack }) => [event, ack]), [[7, false], ["x", true]]);
  });

  test("numbers are rooms, users and event names", async () => {
    mirror();
    const [socket, names] = [await connect(world.node.url), []];
    socket.onAny((name) => names.push(name));
    await ask(socket, "run", { user: 42, join: [1001], emit: [{ to: 1001, event: 1 }, { event: 2 }, { to: "1001", event: "3" }] });
    await ask(socket, "run", {});
    assert.deepEqual([names, backend.calls.at(-1).body.user], [[1, 2, "3"], "42"]);
  });

  test("a call and its reply carry a message far above the default max_payload", async () => {
    backend.answer = ({ args }) => ({ ack: args });
    const file = Buffer.alloc(2_500_000, "starling");
    assert.ok(file.equals(await ask(await connect(world.node.url, { transports: ["websocket"] }), "upload", file)));
  });

  test("a call is repeated once if a pooled connection closes, with the same id", async () => {
    const socket = await connect(world.node.url);
    backend.answer = () => (backend.asked("event").length === 1 ? (response) => response.destroy() : { ack: ["fine"] });
    assert.equal(await ask(socket, "x"), "fine");
    const [first, second] = backend.asked("event");
    assert.equal(first.id, second.id);
    backend.answer = () => (response) => response.destroy();
    assert.equal((await ask(socket, "y")).code, "backend_error");
    assert.ok(backend.asked("event", "y").length <= 2);
  });

  test("a reply with more rooms than a socket may have refuses the client or its event", async () => {
    const rooms = range(0, 21).map(freshRoom);
    backend.answer = () => ({ join: rooms });
    await assert.rejects(connect(world.node.url), ({ data }) => data.code === "limit_reached");
    backend.answer = () => ({ user: "ann", join: [...rooms.slice(1), rooms[1], "user:ann"] });
    const socket = await connect(world.node.url);
    mirror();
    const told = received(socket, "told");
    assert.equal((await ask(socket, "run", { join: rooms[0], emit: [{ event: "told" }], ack: ["joined"] })).code, "limit_reached");
    assert.equal(told.length, 1);
    assert.equal(await ask(socket, "run", { leave: rooms[1], join: rooms[0], ack: ["joined"] }), "joined");
  });

  test("the log names the cause and the setting, and the backend's text stays in its line", async () => {
    mirror();
    const { nodes: [, node] } = world.cluster;
    const socket = await connect(node.url);
    await ask(socket, "run", { join: range(0, 25).map(freshRoom) });
    await logs(node, /WARN.*limits\.rooms_per_socket/);
    assert.match((await ask(socket, "run", { "x\nforged\u001b[2J": 1 })).message, /reply is invalid/);
    await logs(node, /WARN.*unknown field `x\\nforged/);
    assert.ok(!node.log.some((line) => line.startsWith("forged") || line.includes("\u001b")));
    backend.answer = () => status(404);
    assert.match((await ask(socket, "x")).message, /status 404/);
  });

  for (const [mode, options] of Object.entries(MODES)) {
    test(`a stock client connects by itself after the backend has restarted: ${mode}`, async () => {
      const unreachable = () => world.node.metric("starling_backend_calls_total", { result: "unreachable" });
      const earlier = await unreachable();
      await backend.stop();
      const socket = closeLater(io(world.node.url, { forceNew: true, ...options }));
      const connected = once(socket, "connect", { signal: AbortSignal.timeout(WAIT_MS) });
      await until(async () => (await unreachable()) > earlier, WAIT_MS, () => "a failed call");
      backend.answer = () => (backend.calls.length === 1 ? status(502) : {});
      await backend.start();
      await connected;
      assert.equal(backend.calls.length, 2);
    });
  }
});

describe("webhook delivery", () => {
  const world = withCluster(1, (url) => `webhooks = {url = "${url}", events = ["message.published"]}`);
  const { backend } = world;
  const publish = async (...args) => {
    const reply = await world.node.ask("/api/publish", JSON.stringify({ room: "a", event: "x", args }));
    assert.equal(reply.status, 200, await reply.text());
  };
  /** Publishes while the backend is down, so that batches form. Then `judge` gives each request its status. */
  async function deliver(messages, judge) {
    const accepted = { numbers: [], lost: 0 };
    backend.answer = () => status(503);
    for (const args of messages) await publish(...args);
    backend.answer = (body) => {
      const code = judge(body.events.map(({ args }) => args[0]), JSON.stringify(body).length);
      if (code === 200) {
        accepted.numbers.push(...body.events.map(({ args }) => args[0]));
        accepted.lost += body.lost;
      }
      return status(code);
    };
    return accepted;
  }
  const reaches = (accepted, count) =>
    until(() => accepted.numbers.length >= count, WAIT_MS, () => `${count} events, got ${accepted.numbers}`);
  const without = (numbers, bad) => numbers.filter((n) => n !== bad);

  test("batches shrink to the backend's body limit, and only an event above it is lost", async () => {
    const messages = range(0, 40).map((n) => [n, "x".repeat(n === 7 ? 30_000 : 3_000)]);
    const accepted = await deliver(messages, (_, bytes) => (bytes > 10_000 ? 413 : 200));
    await reaches(accepted, 39);
    assert.deepEqual(accepted, { numbers: without(range(0, 40), 7), lost: 1 });
    assert.ok(backend.calls.every(({ raw }) => raw.length < 70_000));
    await logs(world.node, /WARN.*dropping a webhook event.*413/);
  });

  test("an event that the backend rejects as invalid is dropped and reported", async () => {
    const accepted = await deliver(range(0, 20).map((n) => [n]), (numbers) => (numbers.includes(11) ? 422 : 200));
    await reaches(accepted, 19);
    assert.deepEqual(accepted, { numbers: without(range(0, 20), 11), lost: 1 });
  });

  test("an event that crashes the handler lets the others pass, and arrives once the handler is fixed", async () => {
    let fixed = false;
    const accepted = await deliver(range(0, 20).map((n) => [n]), (numbers) => (numbers.includes(5) && !fixed ? 500 : 200));
    await reaches(accepted, 19);
    fixed = true;
    await reaches(accepted, 20);
    assert.deepEqual(accepted, { numbers: [...without(range(0, 20), 5), 5], lost: 0 });
  });

  test("a backend that rejects every request loses nothing", async () => {
    let rejections = 6;
    const accepted = await deliver(range(0, 10).map((n) => [n]), () => ((rejections -= 1) >= 0 ? 400 : 200));
    await reaches(accepted, 10);
    assert.deepEqual(accepted, { numbers: range(0, 10), lost: 0 });
  });

  test("a large event arrives, and a long page with status 200 is a success", async () => {
    backend.answer = () => status(200, "x".repeat(200_000));
    await publish("y".repeat(3_000_000));
    await publish("next");
    const lengths = () => backend.calls.flatMap(({ body }) => body.events).map(({ args }) => args[0].length);
    await until(() => lengths().length >= 2, WAIT_MS, () => "two events");
    assert.deepEqual(lengths(), [3_000_000, 4]);
  });
});
