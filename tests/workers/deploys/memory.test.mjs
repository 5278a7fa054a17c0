// A reload that cannot fit in its container fails before the kernel kills a process.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Container } from "../../support/container.mjs";
import { Application, server } from "../start/harness.mjs";

/** A server that fills `megabytes` at its start, and as many as each `move` names. */
const release = (app, megabytes) =>
  app.write("server.js", server(`
    const kept = [];
    const fill = (megabytes) => { while (megabytes-- > 0) kept.push(require("crypto").randomBytes(2 ** 20)); };
    fill(${megabytes});
    io.on("connection", (socket) => socket.on("move", (megabytes, ack) => ack(fill(megabytes) ?? process.pid)));`));

const move = (socket, megabytes = 0) => socket.timeout(60_000).emitWithAck("move", megabytes);

async function contained(t) {
  const app = await Application.create();
  const container = new Container(256);
  t.after(() => app.kill().then(() => container.remove()));
  release(app, 0);
  await app.start(["node", "server.js"], { STARLING_WORKERS__ROUTE_BY: "query:game" }, { launcher: container.launcher }).serving();
  return { app, container };
}

test("lingering versions accumulate until the next one would not fit, and all keep their games", async (t) => {
  const { app, container } = await contained(t);
  const players = [];
  const pids = [];
  let result;
  do {
    players.push(app.client({ query: { game: players.length } }));
    pids.push(await move(players.at(-1), 50));
    result = await app.reload("--linger", "1h");
  } while (result.code === 0 && players.length < 4);
  assert.match(result.output, /needs about \d+ MiB of memory/);
  assert.ok(players.length > 1, result.output);
  assert.deepEqual([result.code, await Promise.all(players.map((player) => move(player))), container.kills()], [1, pids, 0]);

  await app.command(["reload", "--finish", ...app.admin]);
  await app.deploy("reload", ["--linger", "1h"]);
});

test("a larger version is stopped in its start, and the state of the old process does not count without lingering", async (t) => {
  const { app, container } = await contained(t);
  const player = app.client();
  const pid = await move(player, 120);
  release(app, 110);
  const { code, output } = await app.reload();
  assert.match(output, /does not fit in memory/);
  assert.deepEqual([code, await move(player), container.kills()], [1, pid, 0]);
  release(app, 0);
  await app.deploy("reload");
});
