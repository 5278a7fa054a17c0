// A job does not wait for a node that is far away, whose clients still receive every event in order.

import assert from "node:assert/strict";
import { createServer } from "node:http";
import { buffer } from "node:stream/consumers";
import { before, describe, test } from "node:test";
import { Emitter } from "../../../worker/js/dist/emitter.js";
import { listen } from "../../support/ports.mjs";
import { connect, defer, eventually, range, received, sharedNodes, startWorker } from "../../support/workers/harness.mjs";

const DELAY_MS = 150;
/** An event with this needs several chunks. */
const PADDING = Buffer.alloc(150_000);

describe("one slow node", () => {
  const nodes = sharedNodes(3, "", undefined, {}, 1);
  before(() => {
    const only = nodes[2].line.target;
    for (const node of nodes) node.line.set(node === nodes[2] ? { delay: DELAY_MS } : { delay: DELAY_MS, only });
  });

  /** Emits through `url` until the job is ahead of the slow node's client. */
  async function getAhead(url) {
    await startWorker(nodes);
    const [near, far, emitter] = [await connect(nodes[1]), await connect(nodes[2]), new Emitter({ url })];
    defer(() => emitter.close());
    let sent = 0;
    const send = (padding = "") => {
      emitter.emit("n", sent++, padding);
      return emitter.flush();
    };
    await eventually(async () => {
      await send();
      await send();
      return sent - received(far, "n").length >= 2;
    });
    const arrived = async () => {
      await eventually(() => [near, far].every((client) => received(client, "n").length >= sent));
      for (const client of [near, far]) assert.deepEqual(received(client, "n"), range(sent));
    };
    return { send, arrived };
  }

  test("a job that changes nodes does not overtake its own events", async () => {
    let target = nodes[0];
    const balancer = createServer(async (request, response) => {
      const reply = await fetch(target.admin + request.url, { method: "POST", body: await buffer(request) });
      response.writeHead(reply.status).end(JSON.stringify({ problems: (await reply.json()).problems }));
    });
    defer(() => balancer.close());
    const { send, arrived } = await getAhead(await listen(balancer));
    for (const next of [nodes[2], nodes[1]]) {
      target = nodes[0];
      await send(PADDING);
      target = next;
      await send();
      await arrived();
    }
  });

  test("a job's events still arrive when its node stops", async () => {
    const { send, arrived } = await getAhead(nodes[0].admin);
    await send(PADDING);
    await nodes[0].stop();
    await arrived();
  });
});
