// The default limits never hurt a well-behaved client, and every refusal is logged with its setting.

import assert from "node:assert/strict";
import { once } from "node:events";
import { connect as dial } from "node:net";
import { describe, test } from "node:test";
import { connect, done, join, range, received, TRANSPORTS } from "../support/client.mjs";
import { withNodes } from "../support/configured.mjs";
import { slowLink } from "../support/latency.mjs";
import { tryPopulation } from "../support/population.mjs";
import { scatter } from "../support/scatter.mjs";
import { pause, until } from "../support/wait.mjs";

const WAIT_MS = 40_000;
const WEBSOCKET = { transports: ["websocket"] };
const POLLING = { transports: ["polling"] };

/** Joins a new client to the room `r`, and returns the growing list of the first arguments of its events `m`. */
async function reader(url, options = WEBSOCKET) {
  const socket = await connect(url, options);
  await join(socket, "r");
  return received(socket, "m");
}

async function receivesAll(got, count) {
  await until(() => got.length >= count, WAIT_MS, () => `${count} events, got ${got.length}`);
  assert.deepEqual(got, range(0, count));
}

const emitAll = (socket, count, ...more) =>
  range(0, count).forEach((n) => socket.emit("room:publish", { room: "r", event: "m", args: [n, ...more] }));

test("a crowd connects through nginx, talks and survives a drain", () => tryPopulation({ clients: 60, seconds: 6, every: 1_000 }));

test("sixty clients of one address connect at once and stay", () =>
  withNodes(1, "", async ([node]) => {
    const sockets = await Promise.all(range(0, 60).map(() => connect(node.url)));
    await Promise.all(sockets.map((socket) => join(socket, "r")));
    assert.equal(await node.metric("starling_rejected_total"), 0);
  }));

test("the requests of a polling session are no new connections, on whichever node they arrive", () =>
  withNodes(2, "limits.per_ip_rate = 1", async (nodes) => {
    const { sid } = JSON.parse((await (await fetch(`${nodes[0].url}/socket.io/?EIO=4&transport=polling`)).text()).slice(1));
    for (const { url } of range(0, 60).map((n) => nodes[n % 2])) {
      const request = { method: "POST", body: "6", headers: { connection: "close" } };
      assert.equal(await (await fetch(`${url}/socket.io/?EIO=4&transport=polling&sid=${sid}`, request)).text(), "ok");
    }
  }));

test("a polling client with latency gets a burst in few round trips", () =>
  withNodes(1, "", async ([node]) => {
    const link = await slowLink(node.url, { delay: 50 });
    try {
      const socket = await connect(link.url, POLLING);
      await join(socket, "r");
      const got = received(socket, "m");
      let polls = 0;
      socket.io.engine.transport.on("pollComplete", () => (polls += 1));
      emitAll(await connect(node.url, WEBSOCKET), 800);
      await receivesAll(got, 800);
      assert.ok(polls < 800 / 16, `${polls} polls`);
    } finally {
      link.close();
    }
  }));

for (const [name, transport] of Object.entries(TRANSPORTS)) {
  describe(name, () => {
    test("events that were buffered offline all arrive, in order", () =>
      withNodes(1, "", async ([node]) => {
        const [got, socket] = [await reader(node.url), await connect(node.url, transport)];
        socket.disconnect();
        emitAll(socket, 2_500, "x".repeat(300));
        socket.connect();
        await receivesAll(got, 2_500);
        assert.ok(socket.connected);
      }));

    test("delayed events arrive although their client has disconnected", () =>
      withNodes(1, "limits.messages_per_second = 50", async ([node]) => {
        const [got, socket] = [await reader(node.url), await connect(node.url, transport)];
        emitAll(socket, 200);
        socket.disconnect();
        await receivesAll(got, 200);
        await until(async () => (await node.metric("starling_connections")) === 1, WAIT_MS, () => "the connection to be removed");
      }));

    test("every allowed room is joined at once, with history", () =>
      withNodes(1, "", async ([node]) => {
        const socket = await connect(node.url, transport);
        await Promise.all(range(0, 128).map((n) => join(socket, `r${n}`, { history: { last: 5 } })));
      }));

    test("a slow upload outlives every timeout as long as it progresses", () => {
      const timeouts = 'limits.body_timeout = "3s"\nlimits.assembly_timeout = "3s"\nsocketio.ping_interval = "500ms"\nsocketio.ping_timeout = "3s"';
      return withNodes(1, timeouts, async ([node]) => {
        const link = await slowLink(node.url, { upload: 40_000 });
        try {
          const [socket, request] = [await connect(link.url, transport), { room: "r", event: "m", args: [Buffer.alloc(180_000)] }];
          assert.equal((await socket.timeout(WAIT_MS).emitWithAck("room:publish", request)).ok, true);
        } finally {
          link.close();
        }
      });
    });

    test("a burst of large messages makes no slow consumer", () =>
      withNodes(1, "", async ([node]) => {
        const got = await reader(node.url, transport);
        const photo = (n) => ({ method: "publish", params: { room: "r", event: "m", args: [n, "x".repeat(900_000)] } });
        const batch = await node.ask("/api/batch", JSON.stringify(range(0, 8).map(photo)));
        assert.equal(batch.status, 200);
        await receivesAll(got, 8);
      }));
  });
}

test("backpressure on a POST that another node forwards does not end the session", () =>
  withNodes(2, 'limits.bytes_per_second = "50KB"\nsocketio.max_payload = "400KB"', async (nodes) => {
    const proxy = await scatter(nodes, ({ home }) => home + 1);
    try {
      const [got, socket] = [await reader(nodes[0].url), await connect(proxy.url, POLLING)];
      emitAll(socket, 2, "x".repeat(380_000));
      await receivesAll(got, 2);
      await done(socket, "room:leave", { room: "r" });
      assert.deepEqual(proxy.refusals, []);
    } finally {
      await proxy.close();
    }
  }));

test("an idle connection of a trusted proxy lasts for keep_alive, any other for header_timeout", async () => {
  for (const [trusted, outlives] of [["127.0.0.1/32", true], ["10.0.0.0/8", false]]) {
    const settings = `server.trusted_proxies = ["${trusted}"]\nlimits.header_timeout = "500ms"\nlimits.keep_alive = "${outlives ? 4 : 60}s"`;
    await withNodes(1, settings, async ([node]) => {
      const tcp = dial(Number(new URL(node.url).port), "127.0.0.1");
      const start = performance.now();
      tcp.write("GET /socket.io/?EIO=4&transport=polling HTTP/1.1\r\nHost: t\r\n\r\n");
      await once(tcp, "data");
      await once(tcp, "close", { signal: AbortSignal.timeout(WAIT_MS) });
      const ms = performance.now() - start;
      assert.ok(outlives ? ms > 3_000 : ms < 10_000, `closed after ${ms} ms`);
      assert.equal(await node.metric("starling_rejected_total", { reason: "headers" }), 0);
    });
  }
});

test("a response announces the idle timeout of its connection, rounded down", async () => {
  for (const [trusted, seconds] of [["127.0.0.1/32", 660], ["10.0.0.0/8", 5]]) {
    await withNodes(1, `server.trusted_proxies = ["${trusted}"]`, async ([node]) => {
      const response = await fetch(`${node.url}/socket.io/?EIO=4&transport=polling`);
      await response.text();
      // The wait for the first request counts against the timeout.
      assert.match(response.headers.get("keep-alive"), new RegExp(`^timeout=(${seconds}|${seconds - 1})$`));
    });
  }
});

test("many refusals give one log line, which names the setting", () =>
  withNodes(1, "limits.per_ip = 1", async ([node]) => {
    await connect(node.url, WEBSOCKET);
    for (let n = 0; n < 20; n += 1) await assert.rejects(connect(node.url, WEBSOCKET));
    const lines = () => node.log.filter((line) => line.includes("limits.per_ip"));
    await until(() => lines().length > 0, WAIT_MS, () => "a log line");
    await pause(600);
    assert.equal(lines().length, 1);
  }));
