// Who may take over a recoverable session, and what a request for one leaves in the store.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { describe, test } from "node:test";
import * as harness from "../../support/workers/harness.mjs";

const { connect, eventually, next, range } = harness;

const LEVELS = {
  "socket.io's own option": { server: { connectionStateRecovery: {} } },
  recover: { recover: true },
};

/** Ann's credentials, and for each of them a client that differs only in that one. */
const ANN = {
  auth: { token: "ann" },
  query: { tenant: "north" },
  extraHeaders: { cookie: "session=ann; _ga=1", authorization: "Bearer ann" },
};
const withHeader = (header) => ({ ...ANN, extraHeaders: { ...ANN.extraHeaders, ...header } });
const OTHERS = {
  auth: { ...ANN, auth: { token: "bob" } },
  query: { ...ANN, query: { tenant: "south" } },
  cookie: withHeader({ cookie: "session=bob; _ga=1" }),
  authorization: withHeader({ authorization: "Bearer bob" }),
};

const dataDirOf = ({ flags }) => flags[flags.indexOf("--data-dir") + 1];

/** The contents of all files in the nodes' data directories. */
function stored(nodes) {
  const paths = nodes.map(dataDirOf).flatMap((dir) => readdirSync(dir, { recursive: true }).map((it) => join(dir, it)));
  return Buffer.concat(paths.filter((path) => statSync(path).isFile()).map((path) => readFileSync(path)));
}

describe("taking over a session", () => {
  const nodes = harness.sharedNodes(3);

  /** Starts a worker, and connects Ann. Her record is stored when this returns. */
  async function begin(level) {
    const worker = await harness.startWorker(nodes, () => {}, level);
    const ann = await connect(nodes[0], ANN);
    const socket = worker.io.sockets.sockets.get(ann.id);
    socket.data.user = "ann";
    await eventually(() => stored(nodes).includes(ann.id));
    return { worker, ann, socket, id: ann.id };
  }

  /** Connects a client with these credentials that requests the session of `owner`. */
  const claim = (owner, node, credentials) =>
    connect(node, { ...credentials, auth: { ...credentials.auth, pid: owner._pid } });

  async function loseConnection(client, socket) {
    const ended = next(socket, "disconnect");
    client.io.engine.transport.ws.terminate();
    await ended;
  }

  for (const [name, level] of Object.entries(LEVELS)) {
    test(`with ${name}, a connected session goes only to equal credentials`, async () => {
      const { worker, ann, id } = await begin(level);
      for (const [at, [credential, other]] of Object.entries(OTHERS).entries()) {
        const node = nodes[at % nodes.length];
        const refusals = () => node.metric("starling_recovery_mismatches_total", { credential });
        const before = await refusals();
        const bob = await claim(ann, node, other);
        assert.deepEqual(worker.io.sockets.sockets.get(bob.id).data, {}, credential);
        assert.notEqual(bob.id, id);
        assert.equal(await refusals(), before + 1);
        assert.ok(ann.connected && worker.io.sockets.sockets.has(id), "Ann is not evicted");
      }
      const again = await claim(ann, nodes[1], withHeader({ cookie: "_ga=2; AWSALB=x; session=ann" }));
      assert.equal(again.id, id);
      assert.equal(worker.io.sockets.sockets.get(id).data.user, "ann");
      await eventually(() => !ann.connected);
    });
  }

  test("with socket.io's own option, an ended session is restored as on a stock server", async () => {
    const { ann, socket, id } = await begin(LEVELS["socket.io's own option"]);
    await loseConnection(ann, socket);
    assert.equal((await claim(ann, nodes[1], OTHERS.auth)).id, id);
  });

  test("with recover, an ended session waits for its own user", async () => {
    const { ann, socket, id } = await begin(LEVELS.recover);
    await loseConnection(ann, socket);
    assert.notEqual((await claim(ann, nodes[1], OTHERS.auth)).id, id);
    assert.equal((await claim(ann, nodes[2], ANN)).id, id);
  });

  test("the data directory is private, and has neither the private id nor the credentials", async () => {
    const { ann, socket } = await begin(LEVELS.recover);
    await loseConnection(ann, socket);
    await claim(ann, nodes[1], ANN);
    // The workers' states are stored in base64.
    const states = () =>
      Array.from(stored(nodes).toString("latin1").matchAll(/"state":"([^"]*)"/g), ([, state]) => atob(state)).join();
    await eventually(() => states().includes("issued"));
    for (const secret of [ann._pid, "session=ann", "Bearer ann"])
      assert.ok(!stored(nodes).includes(secret) && !states().includes(secret), secret);
    for (const node of nodes) assert.equal(statSync(dataDirOf(node)).mode & 0o777, 0o700);
  });

  test("a request for a session that does not exist stores nothing", async () => {
    const claims = () => stored(nodes).toString("latin1").split('"kind":"claim"').length;
    await harness.startWorker(nodes, () => {}, LEVELS.recover);
    const before = claims();
    const invent = (at) => claim({ _pid: randomBytes(16).toString("base64url") }, nodes[at % nodes.length], ANN);
    const clients = await Promise.all(range(30).map(invent));
    // A claim would precede the record of the client's new session.
    await eventually(() => clients.every(({ id }) => stored(nodes).includes(id)));
    assert.equal(claims(), before);
  });
});
