// Every way in which a node ends a transport, in a busy room and with latency: a recovered client gets each event exactly once.

import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { closeAll, connect, freshRoom, publish, range } from "./client.mjs";
import { startCluster } from "./cluster.mjs";
import { slowLink } from "./latency.mjs";
import { pause, until } from "./wait.mjs";

const WAIT_MS = 30_000;
const TRANSPORTS = ["polling", "polling", "websocket", "websocket"];
const SETTINGS = { STARLING_DRAIN__WINDOW: "1s", STARLING_LIMITS__QUEUE_BYTES: "16KiB" };

/** Runs where the clients run, in Node.js or in a page: it may use nothing but its arguments and `globalThis.io`. */
function openClients({ url, room, transports }) {
  globalThis.testMembers = transports.map((transport) => {
    const options = { transports: [transport], forceNew: true, reconnectionDelay: 100, auth: { recovery: true } };
    const member = { transport, socket: globalThis.io(url, options), got: [], recovered: [], joined: false };
    member.socket.on("m", (n) => member.got.push(n));
    member.socket.on("connect", () => member.recovered.push(Boolean(member.socket.recovered)));
    member.socket.emit("room:join", { room }, ({ ok }) => (member.joined = ok));
    return member;
  });
}

const readClients = () => globalThis.testMembers.map(({ socket, ...member }) => ({ ...member, pid: socket._pid, offset: socket._lastOffset }));
const closeClients = () => globalThis.testMembers.forEach(({ socket }) => socket.disconnect());

/** Declares the tests. `runtime(url)` resolves to a function that calls its first argument with its second where the clients run. */
export function testEndings(title, runtime) {
  describe(title, () => {
    let cluster;
    before(async () => {
      cluster = await startCluster(3, [], SETTINGS);
    });
    after(async () => {
      closeAll();
      await cluster?.stop();
    });

    /** Connects clients to the first node, lets `end` end their transports, and checks what they received.
     * `end` returns how many it ended, if not all. */
    async function survives(end, transports = TRANSPORTS) {
      const [home, other] = cluster.nodes;
      const [room, link, run] = [freshRoom(), await slowLink(home.url, { delay: 75 }), await runtime(other.url)];
      const publisher = await connect(other.url, { transports: ["websocket"] });
      let members;
      const all = (holds, what) =>
        until(async () => (members = await run(readClients)).every(holds), WAIT_MS, () => `${what}: ${summary(members)}`);
      let [sent, busy, talking] = [0, true];
      const send = (...more) => publish(publisher, room, "m", [sent++, ...more]);
      try {
        await run(openClients, { url: link.url, room, transports });
        await all(({ joined }) => joined, "all clients to join");
        talking = (async () => {
          while (busy) await Promise.all([send(), pause(25)]);
        })();
        await all(({ got }) => got.length > 10, "the first events");
        const ended = (await end({ home, other, link, members, send })) ?? transports.length;
        assert.ok(ended > 0, "no transport was ended");
        await all(() => members.flatMap(({ recovered }) => recovered.slice(1)).length >= ended, `${ended} clients to reconnect`);
        busy = false;
        await talking;
        await send();
        await all(({ got }) => got.at(-1) === sent - 1, "the last event");
        for (const { transport, got, recovered } of members) {
          assert.ok(recovered.slice(1).every(Boolean), `a ${transport} client was not recovered`);
          assert.deepEqual(got, range(0, sent), `events of a ${transport} client`);
        }
      } finally {
        busy = false;
        await run(closeClients);
        link.close();
        await talking;
        publisher.disconnect();
      }
    }

    // First, because it counts on the node having no sessions but those of its own clients.
    test("a rebalance", () =>
      survives(
        async ({ home }) => {
          // A limit allows one round only. A later round could close a connection before its client has reported it.
          const { nodes } = await (await home.ask("/api/rebalance", JSON.stringify({ over_ms: 500, limit: 4 }))).json();
          assert.ok(nodes[0].limit > 0, JSON.stringify(nodes));
          await until(async () => !(await (await home.ask("/api/rebalance")).json()).moving, WAIT_MS, () => "the rebalance to end");
          return home.metric("starling_rebalance_told_total");
        },
        ["polling", "websocket", "polling", "websocket", "polling", "polling"],
      ));

    test("a takeover of the session", () =>
      survives(async ({ home, members }) => {
        const claim = async ({ pid, offset }) => (await connect(home.url, { transports: ["websocket"], auth: { recovery: true, pid, offset } })).io.engine.close();
        await Promise.all(members.map(claim));
      }));

    test("a slow consumer", () =>
      survives(
        async ({ home, link, send }) => {
          link.stalled = true;
          for (let n = 0; n < 30; n += 1) await send("x".repeat(30_000));
          const closed = async () => (await home.metric("starling_slow_consumers_closed_total")) === 2;
          await until(closed, WAIT_MS, () => "both slow consumers to be closed");
          link.stalled = false;
        },
        ["websocket", "websocket"],
      ));

    test("a drain", () =>
      survives(async ({ home, other, link }) => {
        await home.stop();
        link.target = other.url;
      }));
  });
}

const summary = (members) => JSON.stringify(members.map(({ transport, got, recovered }) => [transport, got.length, recovered]));
