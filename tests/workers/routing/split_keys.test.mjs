// A key of `workers.route_by` has one worker, also beside emitters and after faults.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { describe, test } from "node:test";
import { starling as program } from "../../support/cluster.mjs";
import { Emitter } from "../../../worker/js/dist/emitter.js";
import { Keys } from "../../../worker/js/dist/session/keys.js";
import { Releaser } from "../../../worker/js/dist/session/release.js";
import { frames } from "../../../worker/js/dist/wire/outbound.js";
import * as harness from "../../support/workers/harness.mjs";

const { connect, eventually, range } = harness;
const KEYS = range(24);

for (const [by, optionsFor] of [
  ["query:doc", (key) => ({ query: { doc: key }, auth: { key } })],
  ["namespace", (key) => ({ namespace: `/doc-${key}`, auth: { key } })],
]) {
  describe(`the keys of route_by ${by}`, () => {
    const nodes = harness.sharedNodes(2, `workers.route_by = "${by}"`);
    const open = (node) => Promise.all(KEYS.map((key) => connect(node, { ...optionsFor(key), reconnection: true })));

    /** A worker with its `sockets`, and the keys that it has ever `opened`. */
    async function start(options) {
      const [sockets, opened] = [new Set(), new Set()];
      const track = (socket) => {
        opened.add(socket.handshake.auth.key);
        sockets.add(socket.on("disconnect", () => sockets.delete(socket)));
      };
      const setUp = (io) => [io, io.of(/^\/doc-/)].forEach((namespace) => namespace.on("connection", track));
      await harness.readyOnAllNodes(await harness.startWorker(nodes, setUp, options));
      return { sockets, opened };
    }

    test("do not wait for an emitter", async () => {
      await start();
      const emitter = new Emitter({ url: nodes[0].admin });
      emitter.emit("report");
      await emitter.close();
      await open(nodes[1]);
      assert.equal(await nodes[1].metric("starling_worker_handovers_forced_total"), 0);
    });

    for (const resume of [false, true]) {
      test(`stay with a worker that loses one link, ${resume ? "with" : "without"} resume`, async () => {
        const holder = await start({ resume });
        const clients = [...(await open(nodes[0])), ...(await open(nodes[1]))];
        const [other, [first]] = [await start({ resume }), holder.sockets];
        first.conn.link.fail("node_unreachable", "reset");
        await eventually(() => !first.connected && holder.sockets.size + other.sockets.size === clients.length);
        assert.deepEqual([...other.opened], []);
      });

      test(`go to the newer of two workers that have them, ${resume ? "with" : "without"} resume`, async (t) => {
        const older = await start({ resume });
        await open(nodes[0]);
        const newer = await start({ resume });
        const [{ receive }, { release }, releases] = [Keys.prototype, Releaser.prototype, []];
        const delaying = t.mock.method(Releaser.prototype, "release", async function (...args) {
          releases.push(() => release.apply(this, args));
        });
        // The node learns nothing of the older worker's keys, as in a partition.
        const denying = t.mock.method(Keys.prototype, "receive", function (link, frame) {
          if (frame.kind === "locate") link.send(frames.vacated(frame.number, 0));
          else receive.call(this, link, frame);
        });
        await open(nodes[1]);
        denying.mock.restore();
        const split = newer.opened.size;
        assert.ok(split > 0);
        const status = () => spawnSync(program(), ["status", "--admin", nodes[0].admin], { encoding: "utf8" });
        if (resume) {
          await eventually(() => releases.length === split);
          const { status: code, stdout } = status();
          assert.match(stdout, new RegExp(`open in more than one worker: ${split}`));
          assert.notEqual(code, 0);
        }
        delaying.mock.restore();
        await Promise.all(releases.map((proceed) => proceed()));
        await eventually(() => newer.sockets.size === 2 * split && older.sockets.size === 2 * (KEYS.length - split));
        for (const node of nodes) await eventually(async () => (await node.metric("starling_worker_keys_split")) === 0);
        assert.doesNotMatch(status().stdout, /more than one worker/);
      });
    }
  });
}
