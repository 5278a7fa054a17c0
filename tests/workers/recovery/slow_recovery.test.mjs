// The time limits of a recovery. A client with a refreshed token makes the node wait for the worker's middleware.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Endings } from "../../../worker/js/dist/session/ending.js";
import * as harness from "../../support/workers/harness.mjs";
import { recorded, requestSession, signIn, startOffice } from "../../support/workers/users.mjs";

const { eventually, next, received } = harness;

const STEP_MS = 15_000;
/** How long a node waits for a worker to end a session's previous socket. */
const EVICTION_MS = 2000;
const never = () => new Promise(() => {});

/** Connects Ann, and starts a second client that requests her session. Its first middleware call waits for `delay`. */
async function recoverSlowly(nodes, delay) {
  let calls = 0;
  const userOf = async ({ handshake }) => {
    if (handshake.auth.token === "refreshed" && calls++ === 0) await delay();
    return "ann";
  };
  const { io } = await startOffice(nodes, { recover: true, userOf });
  const old = await signIn(nodes[0], "first");
  await Promise.all([next(old, "news"), io.to("office").emit("news", 0)]);
  await recorded(nodes, old, "office");
  const client = requestSession(old, nodes[0], "refreshed");
  io.to("office").emit("news", 1);
  return { client, id: old.id };
}

async function assertRecovered({ client, id }) {
  await eventually(() => client.connected);
  assert.deepEqual([client.recovered, client.id], [true, id]);
  await eventually(() => received(client, "news").length > 0);
  assert.deepEqual(received(client, "news"), [1]);
}

describe("a slow recovery", () => {
  const nodes = harness.sharedNodes(1);

  test("succeeds although two steps together take longer than the limit of one", async (t) => {
    const evict = t.mock.method(Endings.prototype, "evict", () => {});
    const attempt = await recoverSlowly(nodes, () => sleep(STEP_MS - EVICTION_MS + 50));
    const requested = performance.now();
    await sleep(STEP_MS - EVICTION_MS);
    await eventually(() => evict.mock.callCount() > 0 || attempt.client.connected);
    if (evict.mock.callCount() === 0 && performance.now() - requested >= STEP_MS)
      return t.skip("the machine has delayed the first step beyond its limit");
    await assertRecovered(attempt);
    assert.equal(evict.mock.callCount(), 1);
  });

  test("waits for the first record of a session that has only just begun", async () => {
    let first;
    // Delaying the admission also delays the record.
    const hold = (socket, admit) => (first ? admit() : (first = { id: socket.id, pid: socket.pid, admit }));
    await harness.startWorker(nodes, (io) => io.use(hold), { recover: true });
    harness.client(nodes[0]);
    await eventually(() => first);
    const client = harness.client(nodes[0], { auth: { pid: first.pid } });
    await next(client.io, "open");
    await sleep(100);
    first.admit();
    await eventually(() => client.connected);
    assert.equal(client.id, first.id);
  });

  test("ends in a new session if one step never finishes", async () => {
    const { client, id } = await recoverSlowly(nodes, never);
    await sleep(STEP_MS);
    await eventually(() => client.connected);
    assert.equal(client.recovered, false);
    assert.notEqual(client.id, id);
  });
});

describe("a recovery that would outlast socketio.connect_timeout", () => {
  const nodes = harness.sharedNodes(1, 'socketio.connect_timeout = "12s"');

  test("ends in a new session on the same connection", async () => {
    const { client } = await recoverSlowly(nodes, never);
    await eventually(() => client.connected);
    assert.equal(client.recovered, false);
  });
});
