// Arguments of client events and API calls: numbers are names, and a mistake never widens the audience or drops the payload.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { request } from "node:http";
import { join as path } from "node:path";
import { after, before, describe, test } from "node:test";
import { PARSERS, ask, connect, done, freshRoom, gets, join } from "../support/client.mjs";
import { starling, startCluster } from "../support/cluster.mjs";
import { clusterFor, discard } from "../support/configured.mjs";
import { saved } from "../support/scratch.mjs";

const PRETTY = '{"room": "pretty", "event": "news", "args": [{\r\n  "a": 1,\n\n  "b": 2\n}]}';

/** Everything that the socket receives, as `[event, ...args]`. */
function all(socket) {
  const events = [];
  socket.onAny((...event) => events.push(event));
  return events;
}

describe("arguments", () => {
  let cluster, node;
  const post = (call, body) => node.ask(`/api/${call}`, JSON.stringify(body));
  before(async () => {
    cluster = await startCluster(1, [], { STARLING_SOCKETIO__MAX_PAYLOAD: "8MiB" });
    [node] = cluster.nodes;
  });
  after(() => discard(cluster));

  for (const [index, [parser, options]] of Object.entries(PARSERS).entries()) {
    test(`numbers are rooms, and stay numbers as event names (${parser})`, async () => {
      const [sender, member] = await Promise.all([connect(node.url, options), connect(node.url, options)]);
      const [room, events] = [70 + index, all(member)];
      await join(member, room);
      await done(sender, "room:publish", { room: String(room), event: 1, args: ["a"] });
      await done(sender, "room:publish", { room, event: "1", args: ["b"] });
      await post("publish", { rooms: [room], except: 8, event: 2 });
      // A message for one socket has no order against those of a room.
      await gets(events, 3);
      await post("emit", { socket: member.id, event: 3 });
      await gets(events, 4);
      assert.deepEqual(events, [[1, "a"], ["1", "b"], [2], [3]]);
      assert.deepEqual((await done(member, "room:history", { room })).items.map(({ event }) => event), [1, "1", 2]);
      assert.equal((await (await post("join", { room, rooms: [80] })).json()).sockets, 1);
      const [history] = await (await post("batch", [{ method: "history", params: { room } }])).json();
      assert.equal(history.items.length, 3);
      await done(member, "room:leave", { room });
    });
  }

  test("a mistake is refused by name, and reaches no other client", async () => {
    const [sender, bystander] = await Promise.all([connect(node.url), connect(node.url)]);
    const events = all(bystander);
    for (const [event, argument, name] of [
      ...["rooms", "Room", "rom", "room_id", "channel", "to"].map((name) => ["room:publish", { [name]: "a", event: "x" }, name]),
      ["room:publish", { room: null, event: "x" }, "null"],
      ["room:publish", { room: "a", event: "x", data: "hello" }, "data"],
      ["room:publish", { room: "a", event: "x", except: "b" }, "except"],
      ["room:join", { room: "a", last: 20 }, "last"],
      ["room:join", { room: "a", history: { limit: 20 } }, "limit"],
      ["room:join", { room: "a", presense: true }, "presense"],
      ["room:history", { room: "a", offset: 5 }, "offset"],
    ]) {
      const { code, message } = await ask(sender, event, argument);
      assert.ok(code === "bad_request" && message.includes(name), `${JSON.stringify(argument)}: ${code} ${message}`);
    }
    for (const [call, body] of [["publish", { room: null }], ["publish", { rooms: null }], ["publish?room=a", {}]]) {
      assert.equal((await post(call, { event: "x", ...body })).status, 400, `${call} ${JSON.stringify(body)}`);
    }
    const [inBatch] = await (await post("batch", [{ method: "publish", params: { room: null, event: "x" } }])).json();
    assert.equal(inBatch.code, "bad_request");
    await done(sender, "room:publish", { event: "last", trace_id: "t" });
    await gets(events, 1);
    assert.deepEqual(events, [["last"]]);
  });

  test("harmless extra fields are accepted", async () => {
    const [socket, room] = [await connect(node.url), freshRoom()];
    await join(socket, room, { user: "ann", position: { x: 1 }, history: null });
    await done(socket, "room:publish", { room, event: "x", args: [], data: 1, to: "ann", sentAt: 5 });
    assert.equal((await post("publish", { room, rooms: null, except: null, id: null, event: "x" })).status, 200);
  });

  test("the body limit follows max_payload, and a larger Content-Length is refused at once", async () => {
    const $base64 = Buffer.alloc(7 << 20).toString("base64");
    assert.equal((await post("publish", { room: freshRoom(), event: "x", args: [{ $base64 }], volatile: true })).status, 200);
    const huge = request(`${node.admin}/api/publish`, { method: "POST", headers: { "content-length": 2 ** 40 } });
    huge.flushHeaders();
    const [response] = await once(huge, "response");
    huge.destroy();
    assert.equal(response.statusCode, 413);
  });

  test("pretty-printed arguments are one line of a tap", async () => {
    const reader = (await node.ask("/api/rooms/pretty/tap")).body.getReader();
    await node.ask("/api/publish", PRETTY);
    const [line] = Buffer.from((await reader.read()).value).toString().split("\n");
    await reader.cancel();
    assert.deepEqual(JSON.parse(line).args, [{ a: 1, b: 2 }]);
  });
});

test("an export is imported however it was saved", async (t) => {
  const cluster = await clusterFor(t, 1);
  const [node] = cluster.nodes;
  await node.ask("/api/publish", PRETTY);
  await node.stop();
  const history = (...args) => spawnSync(starling(), ["history", ...args], { cwd: cluster.folder, encoding: "utf8" });
  const text = history("export", "--data-dir", node.name).stdout;
  assert.equal(text.trim().split("\n").map((line) => JSON.parse(line)).length, 4);
  const file = path(cluster.folder, "saved.jsonl");
  const variants = {
    bom: `\ufeff${text}`,
    crlf: text.replaceAll("\n", "\r\n"),
    cr: text.replaceAll("\n", "\r"),
    blank: `\n${text.replaceAll("\n", "\n \n")}`,
    unterminated: text.trim(),
    "line breaks in arguments": text.replace('"a": 1,', '\n"a": 1,\n\n'),
  };
  for (const [name, content] of Object.entries(variants)) {
    writeFileSync(file, content);
    const { status, stderr } = history("import", file, "--data-dir", name);
    assert.equal(status, 0, `${name}: ${stderr}`);
    assert.equal(history("export", "--data-dir", name).stdout.split("\n")[2], text.split("\n")[2], name);
  }
  writeFileSync(file, Buffer.from(`\ufeff${readFileSync(file, "utf8")}`, "utf16le"));
  assert.match(history("import", file, "--data-dir", "wide").stderr, /saved\.jsonl.* line 1 is not UTF-8 text/);
});

test("relayed numbers stay numbers, and a refusal names the missing permission", async (t) => {
  const { nodes: [node] } = await clusterFor(t, 1);
  await node.stop();
  const file = saved('[[namespace]]\nname = "/"\nrelay = "sender_rooms"\nallow_join = "anonymous"\nallow_publish = "member"\n');
  node.flags.push("--config", file);
  await node.start();
  const [sender, member] = await Promise.all([connect(node.url), connect(node.url)]);
  const events = all(member);
  await Promise.all([join(sender, "game"), join(member, "game")]);
  await done(sender, 5, "move");
  await gets(events, 1);
  assert.deepEqual(events, [[5, "move"]]);
  assert.match((await ask(sender, "room:join", { room: "a", history: { last: 1 } })).message, /allow_history/);
  assert.match((await ask(sender, "room:publish", { event: "x" })).message, /allow_broadcast/);
});
