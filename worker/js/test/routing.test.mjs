// `workers.route_by`: connections with the same key share a worker.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { describe, test } from "node:test";
import { setInterval as every } from "node:timers";
import * as harness from "./lib/harness.mjs";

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
      test(`only the keys of a worker that comes or goes move, ${resume ? "with" : "without"} resume`, async () => {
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
        await eventually(
          () => owners().some((at) => at > 1) && owners().every((at, key) => at > 1 || at === before[key]),
        );
        for (const { starling } of workers.slice(2)) await starling.close();
        await eventually(() => String(owners()) === String(before));
      });
    }
  });
}

describe("route_by namespace, in applications", () => {
  const nodes = harness.sharedNodes(3, `workers.route_by = "namespace"`);

  test("a second namespace of another worker is refused with the remedy", async () => {
    await Promise.all([start(nodes), start(nodes)]);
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
