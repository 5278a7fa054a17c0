// The worker's side of presence, against a scripted node.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Emitter } from "../../../worker/js/dist/emitter.js";
import { Backlog } from "../../../worker/js/dist/link/backlog.js";
import { Link } from "../../../worker/js/dist/link/link.js";
import { Writer } from "../../../worker/js/dist/wire/writer.js";
import { eventually, range } from "../../support/workers/harness.mjs";
import { scripted } from "../../support/workers/scripted.mjs";

const [SYNC, COUNT, HANDLED] = [82, 102, 104];
const w = new Writer();
const reply = (request, body) => w.begin(13).u32(request).json(body).finish();
const status = (event, user, online) => w.begin(28).u64(event).str(user).u8(online).finish();

/** Starts a worker whose node records each HANDLED, and accepts it if `accepts` does. */
async function startReporting(t, accepts = () => true) {
  const reports = [];
  const script = (kind, r, socket) => {
    if (kind !== HANDLED) return;
    const request = r.u32();
    reports.push(`${r.u64()} ${r.str()} ${r.u8()}`);
    socket.write(reply(request, { accepted: accepts(reports) }));
  };
  return { ...(await scripted(t, script)), reports };
}

test("one user's handlers run in turn, and only the newest waiting event is kept", async (t) => {
  const { starling, links, reports } = await startReporting(t);
  const [calls, running] = [[], []];
  starling.on("online", ({ user }) => calls.push(user) && new Promise((end) => running.push(end)));
  const events = [
    status(1, "ann", 1),
    status(2, "ann", 0),
    status(3, "ann", 1),
    status(4, "bob", 1),
    status(5, "cyd", 0),
  ];
  links[0].write(Buffer.concat(events));
  await eventually(() => reports.length === 2);
  assert.deepEqual(
    [calls, reports],
    [
      ["ann", "bob"],
      ["2 ann 1", "5 cyd 1"],
    ],
  );
  for (const at of range(3)) await eventually(() => running[at]).then(() => running[at]());
  await eventually(() => reports.length === 5);
  assert.deepEqual(
    [calls, reports.slice(2)],
    [
      ["ann", "bob", "ann"],
      ["1 ann 1", "4 bob 1", "3 ann 1"],
    ],
  );
});

test("close waits for a running handler, and until a node has accepted its report", async (t) => {
  const { starling, links, reports } = await startReporting(t, ({ length }) => length > 1);
  let closed;
  starling.on("offline", async () => {
    closed = starling.close({ window: 0 });
    await new Promise((resolve) => setTimeout(resolve, 100));
  });
  links[0].write(status(1, "ann", 0));
  await eventually(() => closed !== undefined);
  await closed;
  assert.deepEqual(reports, ["1 ann 1", "1 ann 1"]);
});

test("a query needs a SYNC only after a change", async (t) => {
  const count = { sockets: 0, users: 0, complete: true };
  const script = (kind, r, socket) => kind === COUNT && socket.write(reply(r.u32(), count));
  const { io, starling } = await scripted(t, script);
  // Turn off the SYNC that the resend backlog sends once a second, because it would be counted below.
  t.mock.getter(Backlog.prototype, "isConfirmationDue", () => false);
  const { mock } = t.mock.method(Link.prototype, "send");
  const syncs = () => mock.calls.filter((call) => call.arguments[0][4] === SYNC).length;
  io.emit("no change");
  assert.deepEqual([await starling.count(), syncs()], [count, 0]);
  io.socketsJoin("room");
  await Promise.all([starling.count("one"), starling.count("two")]);
  assert.deepEqual([await starling.count(), syncs()], [count, 1]);
});

test("the time in which the caller blocks the event loop does not count", async (t) => {
  const count = { sockets: 1, users: 1, complete: true };
  const script = (kind, r, socket) => kind === COUNT && socket.write(reply(r.u32(), count));
  const { starling } = await scripted(t, script);
  const result = starling.count();
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2000);
  assert.deepEqual(await result, count);
});

test("an overloaded node gets fewer than 64 queries, and the results are incomplete", async (t) => {
  let queries = 0;
  const { starling, links } = await scripted(t, (kind) => kind === COUNT && queries++);
  const pings = setInterval(() => links[0].write(w.begin(17).finish()), 100);
  t.after(() => clearInterval(pings));
  const first = range(100).map((room) => starling.count(room));
  await eventually(() => queries > 0);
  const results = await Promise.all([...first, ...range(100, 100).map((room) => starling.count(room))]);
  assert.ok(queries < 64 && results.every(({ complete }) => !complete));
});

test("if no node responds, a query rejects after 2 s", async (t) => {
  const { starling, links } = await scripted(t);
  // Without a handler for requests, the scripted node does not respond to them.
  const emitter = new Emitter({ url: `http://127.0.0.1:${links[0].localPort}` });
  const begun = performance.now();
  await Promise.all([emitter, starling].map((source) => assert.rejects(source.count(), { code: "node_unreachable" })));
  assert.ok(performance.now() - begun < 3000);
});
