// Sends the same varied input to a worker behind a node and to a stock server, and compares what their handlers receive.
// SEED chooses other sessions, and SESSIONS their number.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { describe, test } from "node:test";
import { isDeepStrictEqual } from "node:util";
import { Server } from "socket.io";
import { listen } from "../../support/ports.mjs";
import { play } from "./client.mjs";
import { DIFFERENCES } from "./differences.mjs";
import { Random } from "./random.mjs";
import { generate } from "./sessions.mjs";
import { defer, range, sharedNodes, startWorker } from "../../support/workers/harness.mjs";

const { SEED = "1", SESSIONS = "120" } = process.env;
const PLAIN = { revision: 4, transport: "polling", path: "/socket.io/", query: [], headers: [], namespace: "/", connect: "40", packets: [] };
/** The client never reopens a connection, so neither server may close one that is idle on a busy machine. */
const IDLE_MS = 60_000;
const SETTINGS = `socketio.allow_eio3 = true\nlimits = {per_ip = 0, per_ip_rate = 0, header_timeout = "${IDLE_MS}ms"}`;

/** An application that sends back whatever it receives. @param {Server} io */
function echo(io) {
  for (const namespace of ["/", "/chat", "/a/b-c_d"]) {
    io.of(namespace).on("connection", (socket) => {
      // Unlike `onAny`, a middleware runs in the same turn for every event, which keeps the order of the replies.
      socket.use((args) => {
        const reply = typeof args.at(-1) === "function" ? args.pop() : (...values) => socket.emit("echo", ...values);
        reply(...(args[0] === "handshake" ? [summary(socket.handshake)] : args));
      });
    });
  }
}

/** A handshake without what names the server or the session. @param {import("socket.io").Socket["handshake"]} handshake */
function summary({ auth, query, headers, url }) {
  const compared = Object.entries(headers).filter(([name]) => !/^(host|x-forwarded-(for|proto|host))$/.test(name));
  const path = decodeURIComponent(url.split("?")[0]);
  // The `auth` of an old client differs, which DIFFERENCES checks.
  return { auth: query.EIO === "4" || query.auth ? auth : null, query, path, headers: compared.sort() };
}

describe("a node and a stock server", () => {
  const nodes = sharedNodes(1, SETTINGS);

  /** Starts both, and returns a function that plays one session against each. */
  async function startBoth() {
    const web = createServer({ keepAliveTimeout: IDLE_MS });
    const stock = new Server(web.on("request", (_request, response) => response.writeHead(404).end()), { allowEIO3: true });
    echo(stock);
    const urls = { stock: await listen(web), node: nodes[0].url };
    defer(() => stock.close());
    await startWorker(nodes, echo, { server: { allowEIO3: true } });
    return async (session, seed) => {
      const against = (url) => play(url, session, new Random(`${seed} wire`), new Random(`${seed} polls`));
      return { stock: await against(urls.stock), node: await against(urls.node) };
    };
  }

  test("treat ordinary input alike", async () => {
    const both = await startBoth();
    for (const index of range(Number(SESSIONS))) {
      const seed = `${SEED}.${index}`;
      const session = generate(new Random(seed));
      const { stock, node } = await both(session, seed);
      try {
        assert.notEqual(stock, "refused", "the input is not ordinary");
        assert.deepEqual(node, stock);
      } catch (cause) {
        throw new Error(`session ${seed}: ${JSON.stringify(session).slice(0, 2_000)}`, { cause });
      }
    }
  });

  test("differ in the documented ways", async () => {
    const both = await startBoth();
    const wrong = [];
    for (const { name, refusedBy = "", session } of DIFFERENCES) {
      const results = await both({ ...PLAIN, ...session }, name);
      const refusers = Object.keys(results).filter((server) => results[server] === "refused");
      if (refusers.join() !== refusedBy || isDeepStrictEqual(results.node, results.stock)) wrong.push({ name, ...results });
    }
    assert.deepEqual(wrong, []);
    const page = readFileSync(new URL("../../../docs/reference/clients.md", import.meta.url), "utf8");
    const rows = page.split("## Differences")[1].match(/(?<=^\| ).*?(?= \|)/gm).slice(1);
    assert.deepEqual(rows, DIFFERENCES.map(({ name }) => name));
  });
});
