// permessage-deflate and gzip with real clients. The bytes that a client's TCP socket has read show what was compressed.

import assert from "node:assert/strict";
import { createHash, randomBytes } from "node:crypto";
import { once } from "node:events";
import { after, before, describe, test } from "node:test";
import { constants, deflateRawSync, gunzipSync } from "node:zlib";
import { chromium } from "playwright-core";
import WebSocket from "ws";
import { MODES, PARSERS, connect, done, freshRoom, gets, join, publish, range, received } from "../support/client.mjs";
import { startCluster } from "../support/cluster.mjs";
import { discard, withNodes } from "../support/configured.mjs";
import { closeOld, connectOld, doneOld } from "../support/old_client.mjs";
import { fetchRaw } from "../support/raw.mjs";
import { until } from "../support/wait.mjs";

const WAIT_MS = 30_000;
const WEBSOCKET = MODES["websocket only"];
const ON = { STARLING_COMPRESSION__ENABLED: "true", STARLING_SOCKETIO__ALLOW_EIO3: "true", STARLING_SERVER__SHARDS: "1" };

/** About 20 KB of compressible text that differs for each `n`. */
const text = (n) => `${n}: Grüße, 世界. `.repeat(1_000);
const websocketOf = (socket) => socket.io.engine.transport.ws;
const bytesRead = (socket) => websocketOf(socket)._socket.bytesRead;
const upgraded = (socket) => until(() => socket.io.engine.transport.name === "websocket", WAIT_MS, () => "the upgrade");
const bytesCompressed = (node) => node.metric("starling_uncompressed_bytes_total", { direction: "sent" });
const flushed = (data) => deflateRawSync(data, { finishFlush: constants.Z_SYNC_FLUSH }).subarray(0, -4);

/** A `ws` client, with the messages that it has received and a promise of its close code. */
async function open(url, { query = "", ...options } = {}) {
  const ws = new WebSocket(`${url.replace("http", "ws")}/socket.io/?EIO=4&transport=websocket${query}`, options);
  const messages = [];
  ws.on("message", (data) => messages.push(String(data)));
  const closed = once(ws, "close").then(([code]) => code);
  await once(ws, "open");
  const next = async (start) => {
    await until(() => messages.some((message) => message.startsWith(start)), WAIT_MS, () => `a message that starts with ${start}`);
    return messages.splice(messages.findIndex((message) => message.startsWith(start)), 1)[0];
  };
  return { ws, closed, next };
}

/** As `open`, connected to the root namespace. */
async function connected(url, options) {
  const client = await open(url, options);
  client.ws.send("40");
  await client.next("40");
  return client;
}

/** A client frame of less than 64 KiB, with a mask of zeros. */
function frame(first, payload) {
  const length = payload.length < 126 ? [0x80 | payload.length] : [0xfe, payload.length >> 8, payload.length & 0xff];
  return Buffer.concat([Buffer.from([first, ...length, 0, 0, 0, 0]), payload]);
}

/** A polling session that is a member of `room`. */
async function pollingMember(url, room) {
  const base = (origin) => `${origin}/socket.io/?EIO=4&transport=polling`;
  const { sid } = JSON.parse(String((await fetchRaw(base(url))).body).slice(1));
  const poll = (origin, headers) => fetchRaw(`${base(origin)}&sid=${sid}`, { headers });
  for (const body of ["40", `420["room:join",{"room":"${room}"}]`]) {
    await fetchRaw(`${base(url)}&sid=${sid}`, { method: "POST", body });
    assert.equal((await poll(url, { "accept-encoding": "gzip" })).headers["content-encoding"], undefined);
  }
  return { sid, poll };
}

describe("compression", () => {
  let cluster, node, other, off;
  before(async () => {
    cluster = await startCluster(3, [], ON);
    [node, other, off] = cluster.nodes;
    await off.stop();
    off.environment = { STARLING_SERVER__SHARDS: "1" };
    await off.start();
    const isComplete = async (each) => (await each.metric("starling_mesh_links", { state: "up" })) === 2;
    for (const each of cluster.nodes) await until(() => isComplete(each), WAIT_MS, () => `the links of ${each.name}`);
  });
  after(() => {
    closeOld();
    return discard(cluster);
  });

  test("is off by default", async () => {
    const { ws } = await open(off.url);
    assert.equal(ws.extensions, "");
    ws.terminate();
  });

  for (const [name, parser] of Object.entries(PARSERS)) {
    test(`carries text, binary and history in both directions with ${name}`, async () => {
      const [room, sent] = [freshRoom(), [text(1), "small", Buffer.alloc(300_000, 7), text(2)]];
      const variants = [{}, { perMessageDeflate: { serverMaxWindowBits: 10 } }, { perMessageDeflate: false }];
      const members = await Promise.all(variants.map((options) => connect(node.url, { ...WEBSOCKET, ...parser, ...options })));
      members.push(await connect(node.url, { ...MODES["polling only"], ...parser }));
      await Promise.all(members.map((member) => join(member, room)));
      const lists = members.map((member) => received(member, "m"));
      const publisher = await connect(other.url, { ...WEBSOCKET, ...parser });
      for (const value of sent) await publish(publisher, room, "m", [value]);
      assert.ok(websocketOf(publisher)._socket.bytesWritten < 10_000);

      const late = await connect(node.url, { ...WEBSOCKET, ...parser });
      lists.push(received(late, "m"));
      await join(late, room, { history: { last: 10 }, replay: "events" });
      const { items } = await done(late, "room:history", { room });
      assert.deepEqual(items.map((item) => item.args[0]), sent);
      for (const list of lists) {
        await gets(list, sent.length);
        assert.deepEqual(list, sent);
      }
      const [full, small, plain] = members.slice(0, 3).map(bytesRead);
      assert.ok(full < 10_000 && bytesRead(late) < 10_000 && small < 50_000 && plain > 340_000, `${[full, small, plain]}`);
    });
  }

  test("compresses a broadcast once for all members", async () => {
    const room = freshRoom();
    const members = await Promise.all(range(0, 20).map(() => connect(node.url, WEBSOCKET)));
    await Promise.all(members.map((member) => join(member, room)));
    const lists = members.map((member) => received(member, "m"));
    const start = await bytesCompressed(node);
    await publish(members[0], room, "m", ["x".repeat(10_000)]);
    await Promise.all(lists.slice(1).map((list) => gets(list, 1)));
    await until(async () => (await bytesCompressed(node)) > start, WAIT_MS, () => "the metric");
    assert.ok((await bytesCompressed(node)) - start < 10_100);
  });

  test("starts with an upgrade from polling, in order, in rooms joined before it", async () => {
    const room = freshRoom();
    const member = await connect(node.url, { upgrade: false });
    await join(member, room);
    const [list, publisher] = [received(member, "m"), await connect(node.url, WEBSOCKET)];
    member.io.engine._probe("websocket");
    let count = 0;
    while (member.io.engine.transport.name !== "websocket") await publish(publisher, room, "m", [text(count++)]);
    await gets(list, count);
    // The reply shows that the node has processed the upgrade.
    await join(member, freshRoom());
    const start = bytesRead(member);
    await publish(publisher, room, "m", [text(count++)]);
    await gets(list, count);
    assert.deepEqual(list, range(0, count).map(text));
    assert.ok(bytesRead(member) - start < 1_000);
  });

  test("serves Socket.IO 2 clients", async () => {
    const room = freshRoom();
    const [member, publisher] = await Promise.all([connectOld(node.url, { ...WEBSOCKET, forceNode: true }), connectOld(node.url)]);
    await Promise.all([doneOld(member, "room:join", { room }), upgraded(publisher)]);
    const [list, sent] = [received(member, "m"), [text(1), Buffer.alloc(20_000, 7)]];
    for (const value of sent) await doneOld(publisher, "room:publish", { room, event: "m", args: [value] });
    await gets(list, 2);
    assert.deepEqual(list, sent);
    assert.ok(bytesRead(member) < 3_000);
  });

  test("is used for a forwarded WebSocket if both nodes have it enabled", async () => {
    for (const [owner, edge, compresses] of [[node, other, true], [off, node, false], [node, off, false]]) {
      const room = freshRoom();
      const { sid } = await pollingMember(owner.url, room);
      const { ws, next } = await open(edge.url, { query: `&sid=${sid}` });
      assert.equal(ws.extensions, compresses ? "permessage-deflate" : "");
      ws.send("2probe");
      await next("3probe");
      ws.send("5");
      ws.send(`42${JSON.stringify(["room:publish", { room, event: "m", args: [text(1)], echo: true }])}`);
      assert.deepEqual(JSON.parse((await next('42["m"')).slice(2)), ["m", text(1)]);
      assert.equal(ws._socket.bytesRead < 2_000, compresses);
      ws.terminate();
    }
  });

  test("gzips a large polling response if the client accepts it, also for another node's session", async () => {
    const [room, publisher, value] = [freshRoom(), await connect(node.url, WEBSOCKET), text(1).repeat(20)];
    const { poll } = await pollingMember(node.url, room);
    const cases = [[node, "gzip, br", true], [other, "*", true], [node, "gzip;q=0", false], [off, "gzip", false]];
    for (const [edge, accepted, compresses] of cases) {
      await publish(publisher, room, "m", [value]);
      const { headers, body } = await poll(edge.url, { "accept-encoding": accepted });
      assert.equal(headers["content-encoding"], compresses ? "gzip" : undefined);
      assert.equal(String(compresses ? gunzipSync(body) : body), `42${JSON.stringify(["m", value])}`);
    }
  });

  test("a member that stops reading gets every message when it resumes", async () => {
    const room = freshRoom();
    const [member, publisher] = await Promise.all([connect(node.url, WEBSOCKET), connect(node.url, { ...WEBSOCKET, perMessageDeflate: false })]);
    await join(member, room);
    const [list, sent] = [received(member, "m"), []];
    websocketOf(member).pause();
    while ((await node.metric("starling_lagging_members")) === 0) {
      sent.push(createHash("shake256", { outputLength: 50_000 }).update(`${sent.length}`).digest("hex"));
      await publish(publisher, room, "m", [sent.at(-1)]);
    }
    websocketOf(member).resume();
    await gets(list, sent.length);
    assert.deepEqual(list, sent);
    assert.ok(bytesRead(member) < 70_000 * sent.length);
  });

  test("a message that inflates beyond its limit is refused, counted and logged", async () => {
    for (const [start, reason, bytes] of [[connected, "payload", 50_000_000], [open, "connect_bytes", 20_000]]) {
      const { ws, closed } = await start(node.url);
      ws._socket.write(frame(0xc2, flushed(Buffer.alloc(bytes))));
      assert.equal(await closed, 1009);
      assert.equal(await node.metric("starling_rejected_total", { reason }), 1);
      await until(() => node.log.some((line) => line.includes("refused") && line.includes(reason)), WAIT_MS, () => "the log line");
    }
  });

  test("the limit applies to the size before compression, also where that makes a message larger", async () => {
    const join = (size) => '421["room:join",{"room":"limit"}'.padEnd(size - 1) + "]";
    const stored = { perMessageDeflate: { zlibDeflateOptions: { level: 0 } } };
    for (const compress of [true, false]) {
      const { ws, next, closed } = await connected(node.url, stored);
      ws.send(join(1_000_000), { compress });
      await next("431");
      ws.send(join(1_000_001), { compress });
      assert.equal(await closed, 1009);
    }
  });

  test("a message may continue after final blocks, and refer to what they held", async () => {
    const [room, data] = [freshRoom(), randomBytes(10_000).toString("hex").repeat(5)];
    const member = await connect(node.url, WEBSOCKET);
    await join(member, room);
    const [list, { ws }] = [received(member, "m"), await connected(node.url)];
    const message = Buffer.from(`42${JSON.stringify(["room:publish", { room, event: "m", args: [data] }])}`);
    const part = (from, to) => deflateRawSync(message.subarray(from, to), { dictionary: message.subarray(0, from) });
    const parts = [part(0, 10), part(10, 25_000), part(25_000, 70_000), part(70_000, -5), flushed(message.subarray(-5))];
    ws._socket.write(frame(0xc1, Buffer.concat(parts)));
    await gets(list, 1);
    assert.equal(list[0], data);
    ws.terminate();
  });

  test("is declined for Safari and iOS 15.0 to 15.3", async () => {
    const agent = (system, product) => `Mozilla/5.0 (${system}) AppleWebKit/605.1.15 (KHTML, like Gecko) ${product}`;
    const mac = (version) => agent("Macintosh; Intel Mac OS X 10_15_3", `Version/${version} Safari/605.1.15`);
    const webView = (version) => agent(`iPhone; CPU iPhone OS ${version} like Mac OS X`, "Mobile/15E148");
    const broken = [mac("15.0"), mac("15.3"), webView("15_0"), webView("15_3_1")];
    for (const name of [...broken, mac("14.1.2"), mac("15.4"), mac("15.10"), webView("15_4"), webView("16_1")]) {
      const { ws } = await open(node.url, { headers: { "user-agent": name } });
      assert.equal(ws.extensions, broken.includes(name) ? "" : "permessage-deflate", name);
      ws.terminate();
    }
  });

  test("a violation closes the connection with its code", async () => {
    const cases = [
      [{ perMessageDeflate: false }, frame(0xc1, flushed("3")), 1002],
      [{}, frame(0xc9, Buffer.alloc(0)), 1002],
      [{}, frame(0xc1, flushed(Buffer.from([0x34, 0xff]))), 1007],
      [{}, frame(0xc2, Buffer.from([0x07])), 1007],
    ];
    for (const [options, bytes, code] of cases) {
      const { ws, closed } = await connected(node.url, options);
      ws._socket.write(bytes);
      assert.equal(await closed, code);
    }
  });

  test("works in Chromium", async () => {
    const browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args: ["--no-sandbox"] });
    try {
      const page = await browser.newPage();
      await page.goto(`${node.url}/healthz`);
      await page.addScriptTag({ url: `${node.url}/socket.io/socket.io.min.js` });
      const exchange = ([transport, room, value]) =>
        new Promise((resolve) => {
          const socket = globalThis.io({ transports: [transport], forceNew: true }).on("m", resolve);
          socket.emit("room:join", { room }, () => socket.emit("room:publish", { room, event: "m", args: [value], echo: true }));
        });
      for (const transport of ["websocket", "polling"]) {
        const [start, value] = [await bytesCompressed(node), text(1).repeat(10)];
        assert.equal(await page.evaluate(exchange, [transport, freshRoom(), value]), value);
        await until(async () => (await bytesCompressed(node)) > start + value.length, WAIT_MS, () => `compression of ${transport}`);
      }
    } finally {
      await browser.close();
    }
  });
});

test("recoverable members at different positions share one compression, and recover what they missed", () =>
  withNodes(1, "compression.enabled = true\nserver.shards = 1", async ([node]) => {
    const [room, publisher] = [freshRoom(), await connect(node.url, WEBSOCKET)];
    const members = await Promise.all(range(0, 10).map(() => connect(node.url, { ...WEBSOCKET, auth: { recovery: true } })));
    await Promise.all(members.flatMap((member) => [join(member, room), join(member, freshRoom())]));
    const lists = members.map((member) => received(member, "m"));
    await publish(publisher, room, "m", [text(1)]);
    await Promise.all(lists.map((list) => gets(list, 1)));
    await until(async () => (await bytesCompressed(node)) > 0, WAIT_MS, () => "the metric");
    assert.ok((await bytesCompressed(node)) < 2 * Buffer.byteLength(text(1)));
    assert.ok(members.every((member) => bytesRead(member) < 3_000));

    const [member] = members;
    member.io.engine.close();
    await until(() => !member.connected, WAIT_MS, () => "the disconnect");
    await publish(publisher, room, "m", [text(2)]);
    await once(member.connect(), "connect");
    await gets(lists[0], 2);
    assert.deepEqual([member.recovered, lists[0]], [true, [text(1), text(2)]]);
    assert.ok(bytesRead(member) < 3_000);
  }));

test("many large messages in one TCP segment are paced by the rate limit, and handled in order", () =>
  withNodes(1, "compression.enabled = true", async ([node]) => {
    const [{ ws, next }, room] = [await connected(node.url), freshRoom()];
    const request = (n) => `42${n}${JSON.stringify(["room:publish", { room, event: "m", args: ["x".repeat(400_000)] }])}`;
    const start = performance.now();
    ws._socket.write(Buffer.concat(range(0, 9).map((n) => frame(0xc1, flushed(request(n))))));
    for (const n of range(0, 9)) assert.equal(JSON.parse((await next(`43${n}`)).slice(3))[0].offset, n + 1);
    // 2 MB pass at once, and then 1 MB a second.
    assert.ok(performance.now() - start > 1_000);
    ws.terminate();
  }));
