// `workers.route_by`: connections with the same key share a worker.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { describe, test } from "node:test";
import { setInterval as every } from "node:timers";
import { setTimeout as sleep } from "node:timers/promises";
import { Server } from "socket.io";
import { useStarling } from "../../../worker/js/dist/index.js";
import { Link } from "../../../worker/js/dist/link/link.js";
import { frames } from "../../../worker/js/dist/wire/outbound.js";
import * as harness from "../../support/workers/harness.mjs";

const { connect, eventually, next, range } = harness;
const require = createRequire(import.meta.url);
// Each provider of y-socket.io listens for `exit`.
process.setMaxListeners(20);
const KEYS = range(20);
const CLIENT_OPTIONS = {
  "query:doc": (key, n) => ({ query: { other: n, doc: `é ${key}` } }),
  "cookie:doc": (key, n) => ({ extraHeaders: { cookie: `docs=${n}; doc=${key}` } }),
  "header:X-Doc": (key) => ({ extraHeaders: { "x-doc": String(key) } }),
  namespace: (key) => ({ namespace: `/doc-${key}` }),
};
const WORKER_OPTIONS = {
  "query:doc": [{}, { resume: true }],
  "cookie:doc": [{ recover: true }],
  "header:X-Doc": [{}],
  namespace: [{}, { resume: true }],
};

/** A worker whose `ids` are those of its sockets. */
async function start(nodes, resume) {
  const ids = new Set();
  const track = (socket) => ids.add(socket.id) && socket.on("disconnect", () => ids.delete(socket.id));
  const setUp = (io) => [io, io.of(/^\/doc-/)].forEach((namespace) => namespace.on("connection", track));
  const { io, starling } = await harness.startWorker(nodes, setUp, { resume });
  await harness.readyOnAllNodes({ io });
  return { ids, starling };
}

for (const [by, optionsFor] of Object.entries(CLIENT_OPTIONS)) {
  describe(`route_by ${by}`, () => {
    const nodes = harness.sharedNodes(3, `workers.route_by = "${by}"`);

    for (const resume of /^(query|namespace)/.test(by) ? [false, true] : [true]) {
      test(`a key in use moves only when its worker goes, ${resume ? "with" : "without"} resume`, async () => {
        const workers = [await start(nodes, resume), await start(nodes, resume)];
        const open = (key) => (node, n) =>
          harness.client(node, {
            ...optionsFor(key, n),
            reconnection: !resume,
            transports: [n ? "websocket" : "polling"],
          });
        const groups = KEYS.map((key) => nodes.map(open(key)));
        const owners = () =>
          groups.map((group) => workers.findIndex(({ ids }) => group.every(({ id }) => ids.has(id))));
        await eventually(() => !owners().includes(-1));
        const before = owners();
        assert.deepEqual(new Set(before), new Set([0, 1]));
        workers.push(await start(nodes, resume), await start(nodes, resume));
        // Later clients of a key in use join its worker, and new keys reach the added workers.
        const first = groups.flat().map(({ id }) => id);
        for (const key of KEYS) groups[key].push(open(key)(nodes[key % 3], key % 2));
        groups.push(...range(KEYS.length, KEYS.length).map((key) => [open(key)(nodes[key % 3], 1)]));
        await eventually(() => !owners().includes(-1));
        assert.deepEqual(owners().slice(0, KEYS.length), before);
        assert.ok(first.every((id) => workers.some(({ ids }) => ids.has(id))));
        const spread = owners();
        assert.ok(spread.some((at) => at > 1));
        await workers[0].starling.close({ window: 0 });
        await eventually(() => owners().every((at, key) => (spread[key] === 0 ? at > 0 : at === spread[key])));
      });
    }

    for (const options of WORKER_OPTIONS[by]) {
      test(`a key is open in one worker at a time, with ${JSON.stringify(options)}`, async () => {
        const documents = { open: new Map(), faults: [], numbers: new Map() };
        const old = await startEditor(nodes, options, documents);
        const open = (key) => (node, n) =>
          harness.client(node, {
            ...optionsFor(key, n),
            auth: { key, n },
            reconnection: !options.resume,
            transports: [n ? "websocket" : "polling"],
          });
        const clients = KEYS.flatMap((key) => nodes.map(open(key)));
        await eventually(() => old.sockets() === clients.length);
        const added = await startEditor(nodes, options, documents);
        await old.starling.close({ window: 0 });
        await eventually(() => added.sockets() === clients.length && clients.every(({ connected }) => connected));
        assert.deepEqual(documents.faults, []);
      });
    }
  });
}

describe("route_by, with a broken new worker", () => {
  const nodes = harness.sharedNodes(1, 'workers.route_by = "namespace"');

  test("the keys in use stay open, also for later clients", async () => {
    const { ids } = await start(nodes, true);
    const open = (key) => connect(nodes[0], { namespace: `/doc-${key}` });
    const present = await Promise.all(KEYS.map(open));
    const refuse = (io) => io.of(/^\/doc-/).use((_socket, proceed) => proceed(new Error("no database")));
    await harness.readyOnAllNodes(await harness.startWorker(nodes, refuse, { resume: true }));
    const later = await Promise.all(KEYS.map(open));
    assert.ok([...present, ...later].every(({ id }) => ids.has(id)));
  });
});

for (const by of ["query:doc", "namespace"]) {
  describe(`route_by ${by}, on a node that has restarted`, () => {
    const nodes = harness.sharedNodes(2, `workers.route_by = "${by}"`);

    test("clients join the worker that has their key, although it is ready there last", async (t) => {
      const holder = await start(nodes, false);
      const open = (node) => KEYS.map((key) => harness.client(node, CLIENT_OPTIONS[by](key, 0)));
      open(nodes[0]);
      await eventually(() => holder.ids.size === KEYS.length);
      const sendReady = holdNextReady(t);
      await nodes[1].stop();
      await nodes[1].start();
      await eventually(() => holder.starling.nodes.length === nodes.length);
      const added = await start(nodes, false);
      const later = open(nodes[1]);
      await sleep(500);
      sendReady();
      await eventually(() => later.every(({ connected }) => connected));
      assert.deepEqual([holder.ids.size, added.ids.size], [2 * KEYS.length, 0]);
    });
  });
}

/** Holds back the next READY frame of any worker, and returns the function that sends it. */
function holdNextReady(t) {
  const [{ send }, ready] = [Link.prototype, Buffer.from(frames.ready())];
  let sendHeld;
  t.mock.method(Link.prototype, "send", function (frame, ...options) {
    if (sendHeld || !ready.equals(frame)) send.call(this, frame, ...options);
    else sendHeld = () => send.call(this, ready);
  });
  return () => sendHeld();
}

describe("route_by, with a worker that is frozen or killed", () => {
  const nodes = harness.sharedNodes(1, 'workers.route_by = "query:doc"');

  test("its keys wait until its link has ended", async () => {
    const old = await harness.startProcess(nodes, "old", { resume: true });
    const open = (doc) => harness.client(nodes[0], { query: { doc } });
    const present = KEYS.map(open);
    await eventually(() => present.every(({ connected }) => connected));
    old.kill("SIGSTOP");
    const { ids } = await start(nodes, true);
    const arriving = KEYS.map(open);
    await sleep(500);
    assert.equal(ids.size, 0);
    old.kill("SIGKILL");
    await eventually(() => [...present, ...arriving].every(({ id }) => ids.has(id)));
    assert.equal(await nodes[0].metric("starling_worker_handovers_forced_total"), 0);
  });
});

/**
 * A worker that has a document open from its first socket until a slow save after its last. `open` maps each
 * document to the worker that has it, and `faults` lists those that a second worker opened meanwhile.
 */
async function startEditor(nodes, options, { open, faults, numbers }) {
  const users = new Map();
  const serve = (socket) => {
    const { key } = socket.handshake.auth;
    if (!users.get(key)) {
      const number = worker.starling.handover(socket);
      if (open.has(key) && open.get(key) !== worker) faults.push(`${key} is open twice`);
      if (open.get(key) !== worker && !(number > (numbers.get(key) ?? 0))) faults.push(`${key} got ${number}`);
      open.set(key, worker);
      numbers.set(key, number);
    }
    users.set(key, (users.get(key) ?? 0) + 1);
    socket.on("disconnect", async () => {
      await sleep(socket.handshake.auth.n * 100);
      users.set(key, users.get(key) - 1);
      if (users.get(key) === 0 && open.get(key) === worker) open.delete(key);
    });
  };
  const worker = { sockets: () => [...users.values()].reduce((sum, count) => sum + count, 0) };
  const setUp = (io) => [io, io.of(/^\/doc-/)].forEach((namespace) => namespace.on("connection", serve));
  const io = new Server();
  setUp(io);
  worker.starling = await useStarling(io, { url: nodes[0].admin, ...options });
  harness.defer(() => worker.starling.close({ window: 0 }));
  await harness.readyOnAllNodes({ io });
  return worker;
}

describe("route_by namespace, in applications", () => {
  const nodes = harness.sharedNodes(3, `workers.route_by = "namespace"`);

  test("a second namespace of another worker is refused with the remedy", async () => {
    await Promise.all([start(nodes), start(nodes)]);
    await Promise.all(KEYS.map((key) => connect(nodes[0], { namespace: `/doc-${key}` })));
    const first = await connect(nodes[0], { namespace: "/doc-first" });
    const enter = (socket) =>
      Promise.race([next(socket, "connect").then(() => "connected"), next(socket, "connect_error").then(String)]);
    const outcomes = [...new Set(await Promise.all(KEYS.map((key) => enter(first.io.socket(`/doc-${key}`)))))];
    assert.match(outcomes.sort().join("\n"), /^Error: .*forceNew\nconnected$/);
  });

  for (const resume of [false, true]) {
    test(`y-socket.io converges through a deploy, ${resume ? "with" : "without"} resume`, async (t) => {
      const [{ Doc }, { SocketIOProvider }, { YSocketIO }] = ["yjs", "y-socket.io", "y-socket.io/dist/server"].map(
        require,
      );
      // y-socket.io never clears the timers of its documents.
      t.mock.method(globalThis, "setInterval", (...args) => every(...args).unref());
      const servers = [];
      const setUp = (io) => {
        servers.push(new YSocketIO(io));
        servers.at(-1).initialize();
      };
      const holders = () => servers.filter(({ nsp }) => [...nsp.children].some(({ sockets }) => sockets.size > 0));
      const serve = () => harness.startWorker(nodes, setUp, { resume });
      const workers = await Promise.all(range(3).map(serve));
      const open = ({ url }) => {
        const document = new Doc();
        const provider = new SocketIOProvider(url, `notes-${resume}`, document, { disableBc: true });
        // `destroy` does not stop a provider that is reconnecting.
        harness.defer(() => provider.socket.disconnect() && [provider, document].forEach((each) => each.destroy()));
        return document.getText();
      };
      const texts = nodes.map(open);
      let typed = 0;
      const timer = setInterval(() => texts[typed++ % 3].insert(0, String(typed % 10)), 20);
      harness.defer(() => clearInterval(timer));
      for (const old of workers) {
        const before = typed + 3;
        await eventually(() => texts.every(({ length }) => length > before));
        await serve();
        await old.starling.close();
      }
      clearInterval(timer);
      await eventually(() => texts.every((text) => text.length === typed && String(text) === String(texts[0])));
      // Broadcasts alone could explain that. A late client gets the text from its worker's memory.
      const late = nodes.map(open);
      await eventually(() => late.every((text) => String(text) === String(texts[0])));
      assert.equal(holders().length, 1);
    });
  }
});
