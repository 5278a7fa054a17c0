// The time limits that the documentation promises, at their documented values. This suite needs an idle machine, so it
// runs in the lane of the trials. The pause of a failover and the exact grace of a token are tested on virtual clocks.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { mkdirSync, renameSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, test } from "node:test";
import jwt from "jsonwebtoken";
import { ask, connect, freshRoom, TRANSPORTS } from "../support/client.mjs";
import { clusterFor } from "../support/configured.mjs";
import { freshFolder, saved } from "../support/scratch.mjs";
import { onClusters } from "../support/suite.mjs";
import { until } from "../support/wait.mjs";

const [REVOCATION_MS, GRACE_MS, RELOAD_MS] = [1_000, 250, 1_000];
/** How long a test waits, so that a late result is reported with its time. */
const WAIT_MS = 15_000;

const secret = randomBytes(32).toString("hex");
/** @param {object} claims */
const token = (claims) => jwt.sign({ exp: Math.ceil(Date.now() / 1_000) + 60, ...claims }, secret, { audience: "chat" });
/** @param {string} joiners */
const config = (joiners) => `
auth.jwt = {key_file = "${saved(secret, "jwt.key")}", audience = "chat"}
drain.window = "100ms"
[[namespace]]
name = "/"
allow_join = "${joiners}"
`;

/** Resolves to the time of the next such event. @param {import("socket.io-client").Socket} socket @param {string} event */
const timeOf = (socket, event) => once(socket, event, { signal: AbortSignal.timeout(WAIT_MS) }).then(() => Date.now());

/** A client of each transport on each node. @param {{url: string}[]} nodes @param {string} token */
const everywhere = (nodes, token) =>
  Promise.all(nodes.flatMap(({ url }) => Object.values(TRANSPORTS).map((options) => connect(url, { ...options, auth: { token } }))));

onClusters([3], "tokens", (nodes) => {
  test("all nodes disconnect a revoked user and refuse the token within a second", async () => {
    for (const [index, origin] of nodes().entries()) {
      const user = `user-${index}`;
      const revoked = token({ sub: user });
      const ends = (await everywhere(nodes(), revoked)).map((socket) => timeOf(socket, "disconnect"));
      const start = Date.now();
      assert.equal((await origin.ask("/api/revoke", JSON.stringify({ user }))).status, 200);
      const took = Math.max(...(await Promise.all(ends))) - start;
      assert.ok(took <= REVOCATION_MS, `took ${took} ms`);
      for (const { url } of nodes()) await assert.rejects(connect(url, { auth: { token: revoked } }), /token revoked/);
    }
  });

  test("a client is notified at its token's expiry, and has 250 ms to refresh it", async () => {
    const exp = Math.ceil(Date.now() / 1_000) + 4;
    const sockets = await everywhere(nodes(), token({ sub: "ann", exp }));
    const times = await Promise.all(sockets.map((socket) => Promise.all([timeOf(socket, "auth:expired"), timeOf(socket, "disconnect")])));
    for (const [notice, end] of times.map((pair) => pair.map((time) => time - exp * 1_000))) {
      const message = `notified after ${notice} ms, and closed after ${end} ms`;
      assert.ok(notice >= 0 && notice < GRACE_MS, message);
      // The close cannot be early. Its way to the client has the same allowance as that of the notice.
      assert.ok(end >= GRACE_MS && end < 2 * GRACE_MS, message);
    }
  });
}, ["--config", saved(config("authenticated"))]);

describe("a new configuration applies within a second", () => {
  /** Changes a rule several times with `apply`, each time just after the node has noticed the previous change. */
  async function assertReloads(t, file, apply) {
    const { nodes: [node] } = await clusterFor(t, 1, {}, ["--config", file]);
    const client = await connect(node.url, { transports: ["websocket"], auth: { token: token({ sub: "ann" }) } });
    const mayJoin = async () => (await ask(client, "room:join", { room: freshRoom() })).ok;
    for (const joiners of ["nobody", "authenticated", "nobody"]) {
      const start = Date.now();
      apply(config(joiners), node);
      await until(async () => (await mayJoin()) === (joiners !== "nobody"), WAIT_MS, () => `the rule ${joiners}`);
      assert.ok(Date.now() - start <= RELOAD_MS, `took ${Date.now() - start} ms`);
    }
  }

  test("after SIGHUP", (t) => {
    const file = saved(config("authenticated"));
    return assertReloads(t, file, (text, node) => {
      writeFileSync(file, text);
      node.child.kill("SIGHUP");
    });
  });

  test("after Kubernetes has swapped the ConfigMap", (t) => {
    const mount = freshFolder();
    const swap = (text) => {
      const version = `..${randomBytes(4).toString("hex")}`;
      mkdirSync(join(mount, version));
      writeFileSync(join(mount, version, "starling.toml"), text);
      symlinkSync(version, join(mount, "..new"));
      renameSync(join(mount, "..new"), join(mount, "..data"));
    };
    swap(config("authenticated"));
    symlinkSync("..data/starling.toml", join(mount, "starling.toml"));
    return assertReloads(t, join(mount, "starling.toml"), swap);
  });
});
