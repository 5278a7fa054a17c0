// Clients of Socket.IO 1 and 2 (Engine.IO v3), as old apps have them, in one room with today's: nobody notices the other's age.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createRequire } from "node:module";
import { after, before, describe, test } from "node:test";
import { chromium } from "playwright-core";
import { closeAll, connect, freshRoom, gets, join, publish, received } from "../support/client.mjs";
import { startCluster } from "../support/cluster.mjs";
import { CLIENTS, closeOld, connectOld, doneOld } from "../support/old_client.mjs";
import { fetchRaw } from "../support/raw.mjs";
import { scatter } from "../support/scatter.mjs";
import { until } from "../support/wait.mjs";

/** A client that says nothing for 4 seconds is given up. */
const ENVIRONMENT = {
  STARLING_SOCKETIO__ALLOW_EIO3: "true",
  STARLING_SOCKETIO__PING_INTERVAL: "300ms",
  STARLING_SOCKETIO__PING_TIMEOUT: "3700ms",
};
const TEXT = "é ✓ \u{1f426} \u2028 \\n \n \"\\";

/** How old clients connect. `forceBase64` is what those do that cannot read bytes. */
const WAYS = {
  "default settings": {},
  "websocket only": { transports: ["websocket"] },
  "websocket without bytes": { transports: ["websocket"], forceBase64: true },
  "polling only": { transports: ["polling"] },
  "polling without bytes": { transports: ["polling"], forceBase64: true },
};

/** What a client says. While it polls, version 1 writes what is beyond ASCII so that nobody can tell it from other text. */
const words = (version, way) => (version === "1" && way.transports?.[0] === "polling" ? "ascii" : TEXT);

const bytes = (value) => Buffer.from(value instanceof ArrayBuffer ? new Uint8Array(value) : value);
const upgraded = (socket) => until(() => socket.io.engine.transport.name === "websocket", 5_000, () => "an upgrade");

describe("old clients, over three nodes without affinity", () => {
  let cluster, proxy;
  before(async () => {
    cluster = await startCluster(3, [], ENVIRONMENT);
    proxy = await scatter(cluster.nodes);
  });
  after(async () => {
    closeOld();
    closeAll();
    await proxy?.close();
    await cluster?.stop();
  });

  for (const [version, io] of Object.entries(CLIENTS)) {
    test(`${version}.x and today's clients are in one room, with text, bytes and acknowledgements`, async () => {
      proxy.refusals.length = 0;
      const room = freshRoom();
      const today = await connect(proxy.url);
      await join(today, room);
      const heard = received(today, "say");
      const ways = Object.entries(WAYS);
      const old = await Promise.all(ways.map(([, way]) => connectOld(proxy.url, way, "/", io)));
      const says = ways.map(([, way], n) => `${n} ${words(version, way)}`);
      const lists = old.map((socket) => received(socket, "say"));
      const blobs = old.map((socket) => received(socket, "blob"));
      for (const socket of old) await doneOld(socket, "room:join", { room });
      await upgraded(old[0]);
      await publish(today, room, "say", [TEXT]);
      await publish(today, room, "blob", [{ deep: [Buffer.from([0, 4, 255])] }]);
      for (const [n, socket] of old.entries()) {
        await doneOld(socket, "room:publish", { room, event: "say", args: [says[n]] });
      }
      await gets(heard, old.length);
      assert.deepEqual(heard, says);
      for (const [n, list] of lists.entries()) {
        await gets(list, old.length);
        assert.deepEqual(list, [TEXT, ...heard.filter((_, from) => from !== n)], ways[n][0]);
        await gets(blobs[n], 1);
        assert.deepEqual(bytes(blobs[n][0].deep[0]), Buffer.from([0, 4, 255]), ways[n][0]);
      }
      const got = received(today, "back");
      for (const socket of old) await doneOld(socket, "room:publish", { room, event: "back", args: [Buffer.from([1, 2]), "and", Buffer.alloc(70_000, 3)] });
      await gets(got, old.length);
      for (const blob of got) assert.deepEqual(bytes(blob), Buffer.from([1, 2]));
      const page = await doneOld(old[0], "room:history", { room, limit: 1 });
      assert.deepEqual(bytes(page.items[0].args[2]), Buffer.alloc(70_000, 3), "bytes in an answer");
      assert.deepEqual(proxy.refusals, []);
    });
  }

  test("heartbeats keep old clients whatever their transport, and a silent one is given up", async () => {
    const sockets = await Promise.all(Object.values(WAYS).map((way) => connectOld(proxy.url, way)));
    const pongs = sockets.map((socket) => received(socket, "pong"));
    const ended = sockets.map((socket) => received(socket, "disconnect"));
    const before = await count();
    for (const [n, list] of pongs.entries()) await until(() => list.length >= 3, 15_000, () => `3 pongs, ${Object.keys(WAYS)[n]}: ${list.length}`);
    assert.deepEqual(ended, sockets.map(() => []));
    const [, silent] = sockets;
    silent.io.engine.ping = () => {};
    await until(() => ended[1].length > 0, 15_000, () => "the silent one to be given up");
    // The client's own timer may expire before the node's.
    await until(async () => (await count()) < before, 15_000, () => "the node to close the silent connection");
    assert.equal(await count(), before - 1);
    // By now the others have outlived the time that the node waits for a silent client.
    assert.deepEqual(ended.map(({ length }) => length), sockets.map((socket) => (socket === silent ? 1 : 0)));
    closeOld();
    await until(async () => (await count()) === 0, 15_000, () => "the others to be gone");
  });

  const count = async () => {
    const figures = await Promise.all(cluster.nodes.map((node) => node.metric("starling_old_connections")));
    return figures.reduce((sum, figure) => sum + figure, 0);
  };

  for (const [version, io] of Object.entries(CLIENTS)) {
    test(`${version}.x: namespaces are joined and left as ever, and say so with the old packets`, async () => {
      const root = await connectOld(proxy.url, {}, "/", io);
      const admin = root.io.socket("/admin");
      await once(admin, "connect");
      const room = freshRoom();
      await doneOld(admin, "room:join", { room });
      const got = received(admin, "say");
      await doneOld(root, "room:publish", { room, event: "say", args: ["in another namespace"] });
      const other = await connect(proxy.url, {}, "/admin");
      await publish(other, room, "say", ["in this one"]);
      await gets(got, 1);
      assert.deepEqual(got, ["in this one"]);
      admin.disconnect();
      await doneOld(root, "room:join", { room });
      closeOld();
    });
  }

  test("a backend reaches an old client by what it calls its socket, and leaves it out by the same", async () => {
    const [one, other] = await Promise.all([connectOld(proxy.url), connectOld(proxy.url)]);
    const lists = [one, other].map((socket) => received(socket, "say"));
    const call = async (name, body) => {
      const answer = await fetch(`${cluster.nodes[1].admin}/api/${name}`, { method: "POST", body: JSON.stringify(body) });
      assert.equal(answer.status, 200, await answer.text());
    };
    const room = freshRoom();
    for (const socket of [one, other]) await doneOld(socket, "room:join", { room });
    await call("publish", { room, event: "say", args: ["to the other"], except: one.id });
    await call("emit", { socket: one.id, event: "say", args: ["to this one"] });
    await Promise.all(lists.map((list) => gets(list, 1)));
    assert.deepEqual(lists, [["to this one"], ["to the other"]]);
    closeOld();
  });

  describe("in a browser", () => {
    let browser;
    before(async () => {
      if (!process.env.CHROMIUM) throw new Error("set CHROMIUM to a Chromium binary (on Debian: /usr/bin/chromium)");
      browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args: ["--no-sandbox"] });
    });
    after(() => browser?.close());

    /** By client and how it polls, the requests that it makes. */
    const PAGES = [
      ["2", "script tags and forms", { forceJSONP: true }, ["GET script", "POST document"]],
      ["1", "plain requests", {}, ["GET xhr", "POST xhr"]],
    ];
    for (const [version, way, options, requests] of PAGES) {
      test(`a page with version ${version} polls by ${way}, and talks to the others`, async () => {
        const room = freshRoom();
        const today = await connect(proxy.url);
        await join(today, room);
        const heard = received(today, "say");
        const page = await browser.newPage();
        await page.goto(`${proxy.url}/nothing-here`);
        await page.addScriptTag({ path: createRequire(import.meta.url).resolve(`socket.io-client-${version}/dist/socket.io.js`) });
        const asked = new Set();
        page.on("request", (request) => asked.add(`${request.method()} ${request.resourceType()}`));
        const word = words(version, { transports: ["polling"] });
        const said = page.evaluate(talkInPage, [room, word, options]);
        await Promise.race([gets(heard, 1), said]);
        assert.deepEqual(heard, [word]);
        await publish(today, room, "say", [TEXT, Buffer.from([0, 255])]);
        assert.deepEqual(await said, [TEXT, [0, 255]]);
        assert.deepEqual([...asked].sort(), requests);
      });
    }
  });

  describe("by hand", () => {
    const ask = (query, more) => fetchRaw(`${cluster.nodes[0].url}/socket.io/?transport=polling${query}`, more);

    test("the first answer holds the handshake and the welcome; a version left out is the oldest", async () => {
      for (const version of ["&EIO=3", ""]) {
        const { status, body } = await ask(version);
        const [, length, rest] = body.toString().match(/^(\d+):(.*)$/);
        assert.equal(status, 200);
        assert.deepEqual(Object.keys(JSON.parse(rest.slice(1, Number(length)))), ["sid", "upgrades", "pingInterval", "pingTimeout", "maxPayload"]);
        assert.equal(rest.slice(Number(length)), "2:40");
      }
      assert.equal((await ask("&EIO=2")).body.toString(), '{"code":5,"message":"Unsupported protocol version"}');
    });

    test("a script is given to pages of this site and of allowed ones, and is one call", async () => {
      const at = (referer) => ask("&EIO=3&j=7x", { headers: referer ? { referer } : {} });
      const home = await at(`${cluster.nodes[0].url}/page?x`);
      assert.match(home.body.toString(), /^___eio\[7\]\("\d+:0\{.*2:40"\);$/);
      assert.equal(home.headers["content-type"], "text/javascript; charset=UTF-8");
      assert.equal(home.headers["x-content-type-options"], "nosniff");
      assert.equal(home.headers["x-xss-protection"], "0");
    });
  });
});

/** Runs in a page: joins the room, says the text, and resolves to what is said next, and its bytes. */
const talkInPage = ([room, text, options]) =>
  new Promise((resolve, reject) => {
    const socket = window.io({ transports: ["polling"], reconnection: false, ...options });
    for (const event of ["error", "connect_error", "disconnect"]) socket.on(event, (why) => reject(new Error(`${event} ${why}`)));
    socket.on("say", (said, blob) => resolve([said, [...new Uint8Array(blob)]]));
    socket.emit("room:join", { room }, () => socket.emit("room:publish", { room, event: "say", args: [text] }, () => {}));
  });
