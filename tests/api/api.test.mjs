// The HTTP API for backends, with the official client on three nodes: what is asked of one node happens on all.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join as path } from "node:path";
import { after, afterEach, before, describe, test } from "node:test";
import { promisify } from "node:util";
import { Validator } from "@seriousme/openapi-schema-validator";
import { closeAll, connect, freshRoom, gets, join, range, received } from "../support/client.mjs";
import { startCluster, starling } from "../support/cluster.mjs";
import { until } from "../support/wait.mjs";

const WAIT_MS = 15_000;

const folder = mkdtempSync(path(tmpdir(), "starling-api-"));
const keys = Object.fromEntries(["read", "publish", "admin"].map((role) => [role, randomBytes(32).toString("base64")]));
const keyFile = (role) => path(folder, `${role}.key`);
const allow = ["join", "publish", "history", "presence", "broadcast"].map((what) => `allow_${what} = "anonymous"\n`);
const config = [
  "auth.anonymous = true\nadmin.ui = true\n",
  ...Object.keys(keys).map((role) => `[[admin.keys]]\nrole = "${role}"\nkey_file = "${keyFile(role)}"\n`),
  ...["/", "/chat"].map((name) => `[[namespace]]\nname = "${name}"\n${allow.join("")}`),
].join("\n");

const dontWait = { transports: ["websocket"] };
const told = (socket, event) => once(socket, event, { signal: AbortSignal.timeout(WAIT_MS) });

describe("the HTTP API on three nodes", () => {
  let cluster;
  before(async () => {
    for (const [role, key] of Object.entries(keys)) writeFileSync(keyFile(role), `${key}\n`, { mode: 0o600 });
    writeFileSync(path(folder, "starling.toml"), config);
    const flags = ["--config", path(folder, "starling.toml"), "--shards", "2"];
    cluster = await startCluster(3, flags, {}, undefined, undefined, keys.admin);
  });
  afterEach(closeAll);
  after(async () => {
    await cluster?.stop();
    rmSync(folder, { recursive: true, force: true });
  });
  const node = (index) => cluster.nodes[index % 3];

  /** Calls a node, and must be answered 200. */
  async function call(index, name, body) {
    const answer = await node(index).ask(`/api/${name}`, body && JSON.stringify(body));
    const text = await answer.text();
    assert.equal(answer.status, 200, `${name}: ${text}`);
    return JSON.parse(text);
  }

  /** A socket on each of the three nodes, in these rooms, with the lists of what it hears. */
  const people = (rooms, namespace = "/") => Promise.all(range(0, 3).map(async (at) => {
    const socket = await connect(node(at).url, dontWait, namespace);
    socket.news = received(socket, "news");
    for (const room of rooms) await join(socket, room);
    return socket;
  }));
  /** A whole namespace reaches a socket from a moment after its connect on: waits for that. */
  async function reached(all, namespace) {
    const known = all.map((socket) => received(socket, "ready"));
    await until(async () => {
      await call(0, "publish", { namespace, event: "ready" });
      return known.every((list) => list.length > 0);
    }, WAIT_MS, () => `everybody to be known in ${namespace}`);
  }
  const heard = (all, ...counts) => Promise.all(all.map((socket, index) => gets(socket.news, counts[index])));

  test("what is published through any node reaches every member once, in one order", async () => {
    const room = freshRoom();
    const all = await people([room]);
    const places = [];
    for (const n of range(0, 60)) places.push(await call(n, "publish", { room, event: "news", args: [n] }));
    await heard(all, 60, 60, 60);
    for (const socket of all) assert.deepEqual(socket.news, range(0, 60));
    assert.equal(new Set(places.map((place) => place.epoch)).size, 1);
    assert.ok(places.every((place, n) => n === 0 || place.offset > places[n - 1].offset), "offsets rise");
  });

  test("several rooms, a namespace, and all but some: each socket hears it once", async () => {
    const [red, blue, not] = [freshRoom(), freshRoom(), freshRoom()];
    const all = await people([]);
    await Promise.all([join(all[0], red), join(all[1], red), join(all[1], blue), join(all[2], blue), join(all[2], not)]);
    const { results } = await call(0, "publish", { rooms: [red, blue], event: "news", args: [1] });
    assert.deepEqual(results.map((result) => result.room), [red, blue]);
    assert.ok(results.every((result) => result.offset > 0 && result.epoch));
    await heard(all, 1, 1, 1);
    await call(1, "publish", { rooms: [red, blue], except: not, event: "news", args: [2] });
    await heard(all, 2, 2, 1);
    await reached(all, "/");
    assert.deepEqual(await call(2, "publish", { event: "news", except: [red, all[2].id], args: [3] }), {});
    await heard(all, 2, 2, 1);
    const other = await people([], "/chat");
    await reached(other, "/chat");
    await call(2, "publish", { namespace: "/chat", event: "news", args: [4] });
    await heard([...all, ...other], 2, 2, 1, 1, 1, 1);
  });

  test("a repeat with the same id has no effect and gets the first answer, on any node", async () => {
    const room = freshRoom();
    const all = await people([room]);
    const publish = { room, event: "news", args: [1], id: "order-7" };
    const first = await call(0, "publish", publish);
    assert.deepEqual(await Promise.all([1, 2, 0].map((at) => call(at, "publish", publish))), [first, first, first]);
    await heard(all, 1, 1, 1);
  });

  test("binary arguments arrive as bytes, and history shows them", async () => {
    const room = freshRoom();
    const all = await people([room]);
    const args = [{ file: { $base64: Buffer.from("hello").toString("base64") } }, 1.5];
    const place = await call(0, "publish", { room, event: "news", args });
    await heard(all, 1, 1, 1);
    for (const socket of all) assert.deepEqual(Buffer.from(socket.news[0].file), Buffer.from("hello"));
    const history = await call(1, `rooms/${room}/history?limit=5`);
    const [{ time_ms, ...item }] = history.items;
    assert.deepEqual(item, { ...place, event: "news", args });
    assert.deepEqual([history.offset, history.epoch, history.complete], [place.offset, place.epoch, true]);
    assert.ok(Math.abs(time_ms - Date.now()) < 60_000);
  });

  test("one socket is sent an event and answers, or does not", async () => {
    const all = await people([]);
    all[1].on("question", (text, answer) => answer(`${text}!`, "more"));
    const asked = { event: "question", args: ["?"], ack: true };
    assert.deepEqual(await call(0, "emit", { ...asked, socket: all[1].id }), { delivered: 1, acks: ["?!"], partial: false });
    assert.deepEqual(await call(0, "emit", { ...asked, socket: all[2].id, timeout_ms: 1_000 }), { delivered: 1, acks: [], partial: false });
    assert.deepEqual(await call(2, "emit", { socket: all[1].id, event: "news", args: [1] }), { delivered: 1, partial: false });
    await heard(all, 0, 1, 0);
    const { id } = all[1];
    all[1].disconnect();
    await until(async () => (await call(2, "emit", { socket: id, event: "news" })).delivered === 0, WAIT_MS, () => "it to be gone");
  });

  test("sockets are listed, moved and sent away", async () => {
    const [room, other] = [freshRoom(), freshRoom()];
    const all = await people([room]);
    const ids = all.map((socket) => socket.id).sort();
    const { sockets, ...rest } = await call(0, `sockets?room=${room}`);
    assert.deepEqual(rest, { count: 3, partial: false });
    assert.deepEqual(sockets.map((socket) => [socket.id, socket.rooms]), ids.map((id) => [id, [room]]));
    for (const { id, connection } of sockets) {
      const { node, transport, address } = connection;
      assert.deepEqual([node, transport, address], [`gw-${all.findIndex((one) => one.id === id)}`, "websocket", "127.0.0.1"]);
    }
    const first = await call(1, `sockets?room=${room}&limit=2`);
    const second = await call(1, `sockets?room=${room}&limit=2&cursor=${first.next}`);
    assert.deepEqual([...first.sockets, ...second.sockets].map((socket) => socket.id), ids);
    assert.deepEqual(await call(2, "join", { room, rooms: [other] }), { sockets: 3, partial: false });
    assert.deepEqual(await call(2, "leave", { socket: all[0].id, rooms: [other] }), { sockets: 1, partial: false });
    await call(0, "publish", { room: other, event: "news" });
    await heard(all, 0, 1, 1);
    const { rooms } = await call(0, "rooms?limit=1000");
    const count = (name) => rooms.find((entry) => entry.room === name)?.sockets;
    assert.deepEqual([count(room), count(other)], [3, 2]);
    const ends = all.slice(1).map((socket) => told(socket, "disconnect"));
    assert.deepEqual(await call(1, "disconnect", { room: other }), { sockets: 2, partial: false });
    assert.deepEqual((await Promise.all(ends)).flatMap(([why]) => why), Array(2).fill("io server disconnect"));
  });

  test("a room is known: members, where it stands, who is present, who holds it", async () => {
    const room = `${freshRoom()}/ä b`;
    const all = await people([]);
    await join(all[0], room);
    await join(all[1], room, { presence: true });
    const place = await call(0, "publish", { room, event: "news" });
    const name = encodeURIComponent(room);
    const about = await call(2, `rooms/${name}`);
    assert.deepEqual([about.room, about.sockets, about.offset, about.epoch], [room, 2, place.offset, place.epoch]);
    assert.ok(/^gw-[012]$/.test(about.owner) && /^gw-[012]$/.test(about.replica) && about.owner !== about.replica);
    assert.deepEqual(await call(0, `rooms/${name}/presence`), { members: [{ id: all[1].id }], partial: false });
  });

  test("a batch is answered in its order, and so are its publishes", async () => {
    const room = freshRoom();
    const [socket] = await people([]);
    const publishes = range(0, 100).map((n) => ({ method: "publish", params: { room, event: "news", args: [n] } }));
    const enter = { method: "join", params: { socket: socket.id, rooms: [room] } };
    const wrong = [{ method: "publish", params: { room } }, { method: "batch" }, { method: "tap", params: { room } }];
    const answers = await call(1, "batch", [enter, ...publishes, ...wrong, { method: "rooms", params: { limit: 1 } }]);
    await gets(socket.news, 100);
    assert.deepEqual(socket.news, range(0, 100));
    assert.equal(answers.length, 105);
    assert.deepEqual(answers.slice(101, 104).map((answer) => answer.code), ["bad_request", "not_found", "bad_request"]);
    assert.equal(answers[104].rooms.length, 1);
  });

  test("a deleted history is gone for everybody, and the room begins a new epoch", async () => {
    const [room, other] = [freshRoom(), freshRoom()];
    const all = await people([room]);
    const since = await call(0, "publish", { room, event: "news", args: [1] });
    for (const n of [2, 3]) await call(n, "publish", { room, event: "news", args: [n] });
    const untouched = await call(0, "publish", { room: other, event: "x" });
    const answer = await node(1).ask(`/api/rooms/${room}/history`, undefined, keys.admin, "DELETE");
    const { epoch, ...rest } = await answer.json();
    assert.deepEqual([answer.status, rest, epoch === since.epoch], [200, { partial: false }, false]);
    for (const at of [0, 1, 2]) assert.deepEqual((await call(at, `rooms/${room}/history`)).items, [], `node ${at}`);
    const place = await call(2, "publish", { room, event: "news", args: [4] });
    await heard(all, 4, 4, 4);
    assert.deepEqual([place.epoch, place.offset > since.offset], [epoch, true]);
    for (const socket of all) {
      // As clients that come back do: the one with a position from before, the other with one from since.
      const old = await join(socket, room, { history: { since: since.offset, epoch: since.epoch } });
      const [{ args, epoch: begun }] = old.history;
      assert.deepEqual([old.recovered, old.epoch, args, begun, old.history.length], [false, epoch, [4], epoch, 1]);
      const current = await join(socket, room, { history: { since: place.offset, epoch } });
      assert.deepEqual([current.recovered, current.history], [true, []]);
    }
    assert.equal((await call(0, `rooms/${room}`)).epoch, epoch);
    assert.equal((await call(1, `rooms/${other}/history`)).items[0].epoch, untouched.epoch, "no other room is concerned");
  });

  test("a room is heard live without being in it, volatile events too", async () => {
    const room = freshRoom();
    const ending = new AbortController();
    const headers = { authorization: `Bearer ${keys.read}` };
    const tap = await fetch(`${node(1).admin}/api/rooms/${room}/tap`, { headers, signal: ending.signal });
    let text = "";
    const reading = (async () => {
      for await (const part of tap.body.pipeThrough(new TextDecoderStream())) text += part;
    })().catch(() => {});
    const place = await call(0, "publish", { room, event: "news", args: [1] });
    await call(2, "publish", { room, event: "tick", volatile: true });
    await until(() => text.split("\n").length === 3, WAIT_MS, () => `two lines, got ${text}`);
    const [first, second] = text.trim().split("\n").map((line) => JSON.parse(line));
    assert.deepEqual({ ...first, time_ms: 0 }, { ...place, event: "news", args: [1], time_ms: 0 });
    assert.deepEqual([second.event, second.offset], ["tick", undefined]);
    assert.equal((await call(0, `sockets?room=${room}`)).count, 0, "nobody sees a member");
    ending.abort();
    await reading;
  });

  test("the command line publishes, lists and taps", async () => {
    const room = freshRoom();
    const [socket] = await people([room]);
    const run = async (role, ...words) => {
      const flags = ["--admin", node(1).admin, ...(role ? ["--key-file", keyFile(role)] : [])];
      const { stdout } = await promisify(execFile)(starling(), [...words, ...flags]).catch((error) => Promise.reject(error.code));
      return stdout;
    };
    const tapped = run("read", "tap", room, "--count", "2", "--json");
    // The tap has begun when it is heard: until then, something is said again and again.
    let said = 0;
    const speaking = (async () => {
      while ((await Promise.race([tapped, new Promise((later) => setTimeout(later, 50))])) === undefined) {
        assert.match(await run("publish", "publish", room, "news", String(said), '"two"'), /offset \d+/);
        said += 1;
      }
    })();
    const [first, second] = (await tapped).trim().split("\n").map((line) => JSON.parse(line));
    await speaking;
    assert.deepEqual([second.args, second.event], [[first.args[0] + 1, "two"], "news"]);
    await gets(socket.news, said);
    assert.match(await run("read", "rooms"), new RegExp(`^ +3  ${room}$`, "m"));
    assert.match(await run("read", "sockets", "--room", room), new RegExp(`${socket.id}  -  ${room}\n`));
    assert.equal(await run("read", "publish", room, "news").catch((code) => code), 1, "the role is too small");
    assert.equal(await run(undefined, "rooms").catch((code) => code), 1, "no key");
    assert.equal(await run("publish", "publish", room, "news", "hello").catch((code) => code), 2, "not JSON");
  });

  test("a key opens what its role says, and nothing opens without one", async () => {
    const status = async (path, body, key) => (await node(0).ask(path, body, key)).status;
    const publish = JSON.stringify({ room: freshRoom(), event: "x" });
    const nobody = JSON.stringify({ room: freshRoom() });
    for (const [path, body, role] of [
      ["/api/rooms", undefined, "read"], ["/api/publish", publish, "publish"], ["/api/disconnect", nobody, "admin"],
    ]) {
      const roles = Object.keys(keys);
      const expected = roles.map((has) => (roles.indexOf(has) >= roles.indexOf(role) ? 200 : 403));
      assert.deepEqual(await Promise.all(roles.map((has) => status(path, body, keys[has]))), expected, path);
      assert.equal(await status(path, body, "x".repeat(44)), 401);
      assert.equal(await status(path, body, null), 401);
    }
    assert.equal((await fetch(`${node(0).admin}/readyz`)).status, 200, "probes need no key");
  });

  test("nobody with a key speaks in the namespace of the Admin UI", async () => {
    const page = await connect(node(1).url, { ...dontWait, auth: { password: keys.read } }, "/admin");
    for (const [name, whom] of [["publish", {}], ["publish", { room: "a" }], ["emit", { socket: page.id }]]) {
      const answer = await node(0).ask(`/api/${name}`, JSON.stringify({ ...whom, namespace: "/admin", event: "all_sockets" }));
      const { code, message } = await answer.json();
      assert.deepEqual([answer.status, code], [403, "forbidden"]);
      assert.match(message, /Admin UI/);
    }
  });

  test("whatever is sent, it is answered with what is wrong with it, and the node goes on", async () => {
    const deep = "[".repeat(200_000);
    const bodies = [
      "", "{", "null", "[]", "5", '"x"', "{}", '{"room":true}', randomBytes(500), `{"room":"a","event":"x","args":${deep}`,
      `{"room":"a","event":"x","args":${deep}${deep.replaceAll("[", "]")}}`, '{"room":"a","event":"x","args":{}}',
      '{"room":"","event":"x"}', '{"room":"a","event":"connect"}', '{"room":"a\u0000","event":"x"}', '{"rooms":[],"event":"x"}',
      '{"room":"a","event":"x","args":[{"$base64":"*"}]}', '{"room":"a","rooms":["b"],"event":"x"}', '{"namespace":"x","event":"x"}',
      '{"namespace":"/nowhere","room":"a","event":"x"}', JSON.stringify({ room: "a", event: "x", args: ["x".repeat(1_100_000)] }),
      JSON.stringify({ room: "a", event: "x", args: ["x".repeat(9_000_000)] }), JSON.stringify({ rooms: Array(2_049).fill("a"), event: "x" }),
      '{"room":"a","event":"x","id":"i","volatile":true}', '{"room":"a","rom":"b","event":"x"}',
    ];
    for (const name of ["publish", "emit", "join", "leave", "disconnect"]) {
      for (const body of bodies) {
        const answer = await node(1).ask(`/api/${name}`, body).catch((error) => error);
        // Who sends far too much may be cut off before it has read the answer.
        if (answer instanceof Error) assert.ok(body.length > 1_000_000, `${name}: ${answer.cause}`);
        else {
          const { code, message } = await answer.json();
          assert.ok(answer.status >= 400 && answer.status < 500 && code && message, `${name} ${body.slice(0, 80)}: ${answer.status}`);
        }
      }
    }
    for (const query of ["limit=0", "limit=x", "limit=1001", "since=1", "x=1", "room=a", "namespace=", "%ff=%ff", "limit=1&limit=2"]) {
      const answer = await node(1).ask(`/api/rooms/a/history?${query}`);
      assert.ok([400, 404].includes(answer.status), `${query}: ${answer.status}`);
    }
    const { message } = await (await node(1).ask("/api/publish", '{"rom":"a","event":"x"}')).json();
    assert.match(message, /did you mean `room`/);
    assert.equal((await call(1, "publish", { room: freshRoom(), event: "x" })).offset > 0, true);
  });

  test("the description is valid OpenAPI 3.1", async () => {
    const description = await (await fetch(`${node(0).admin}/openapi.json`)).json();
    const { valid, errors } = await new Validator().validate(description);
    assert.ok(valid, JSON.stringify(errors));
    assert.ok(description.paths["/api/rooms/{room}/history"].get.parameters.some((parameter) => parameter.name === "since"));
  });
});
