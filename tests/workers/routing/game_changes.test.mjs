// Games that live in memory go on while processes linger and crash, and while their players come and go.

import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, test } from "node:test";
import { ask, Games, join, newGame, SERVERS } from "./games.mjs";

async function started(t, language, ...flags) {
  const games = new Games();
  t.after(() => games.stop());
  return games.start(SERVERS[language], { flags });
}

for (const language of ["Node.js", "asyncio"]) {
  describe(`games in ${language}`, () => {
    test("a lingering process keeps its games and gives up new ones, and a crash costs only its own", async (t) => {
      const games = await started(t, language);
      const [old, other] = [await games.hosted(0), await games.hosted(1)];
      const waiting = await games.player(0);
      await games.instances[0].deploy("reload", ["--linger", "1h"]);
      await games.linked(3);
      for (const instance of [0, 1]) assert.equal((await join(await games.player(instance), old.game)).pid, old.pid);
      assert.equal((await games.request(1, `/games/${old.game}`)).pid, old.pid);
      const fromPage = (accept) => games.pid(1, { accept, referer: `${games.instances[1].url}/games/${old.game}` });
      assert.deepEqual([await fromPage("*/*"), await fromPage("text/html")], [old.pid, other.pid]);
      const game = newGame();
      const { pid } = await join(waiting, game);
      assert.notEqual(pid, old.pid);

      process.kill(old.pid, "SIGKILL");
      await games.until(() => old.host.disconnects.length === 1);
      const [first, second] = await Promise.all([join(old.host, old.game), join(await games.player(1), old.game)]);
      assert.equal(first.pid, second.pid);
      assert.equal((await join(await games.player(1), game)).pid, pid);
      assert.deepEqual([waiting.disconnects, other.host.disconnects], [[], []]);
    });

    test("a recovered socket returns to the process of its event's key", async (t) => {
      const games = await started(t, language, "--recover");
      const { game, host, pid } = await games.hosted(0);
      const guest = await games.player(1);
      await join(guest, game);
      host.emit("move", "e4");
      await games.until(() => guest.heard.length === 1);
      guest.io.engine.close();
      await once(guest, "connect");
      assert.ok(guest.recovered);
      assert.deepEqual(await ask(guest, "state"), { pid, game, moves: ["e4"], user: null, rooms: [`game:${game}`] });
    });

    test("the resumed sockets of a game meet in one process", async (t) => {
      const games = await started(t, language, "--resume");
      const tables = [];
      for (let count = 0; count < 6; count++) {
        const { game, host, pid } = await games.hosted(0);
        const guest = await games.player(1);
        await join(guest, game);
        tables.push({ game, pid, players: [host, guest] });
      }
      await games.instances[0].deploy("reload");
      for (const { game, pid, players } of tables) {
        const states = await Promise.all(players.map((socket) => ask(socket, "state")));
        const late = await join(await games.player(1), game);
        assert.notEqual(late.pid, pid);
        for (const state of states) assert.deepEqual([state.pid, state.rooms], [late.pid, late.rooms]);
        assert.deepEqual(players.flatMap(({ disconnects }) => disconnects), []);
      }
    });
  });
}

test("a session moves to the instance that gets its WebSocket, so that it depends on no third one", async (t) => {
  const games = await started(t, "Node.js");
  const path = "/socket.io/?EIO=4&transport=";
  const { sid } = JSON.parse((await (await fetch(`${games.instances[0].url}${path}polling`)).text()).slice(1));
  const socket = new WebSocket(`${games.instances[1].url}${path}websocket&sid=${sid}`);
  t.after(() => socket.close());
  await once(socket, "open");
  assert.match(await games.metrics(1), /^starling_sessions_moved_total 1/m);
});

test("a game without a Socket.IO room keeps its key when another process makes the same", async (t) => {
  const games = await started(t, "Node.js");
  const hosts = [await games.player(0), await games.player(1)];
  for (const host of hosts) await once(host.emit("reserve", "1"), "created");
  assert.equal((await games.request(1, "/games/1")).pid, (await ask(hosts[0], "state")).pid);
  assert.match((await games.status()).output, /two workers have had the same key/);
});

test("a socket that uses two games in turn is slowed down and reported, and loses nothing", async (t) => {
  const games = await started(t, "Node.js");
  const both = [await games.hosted(0), await games.hosted(1)];
  const socket = await games.player(0);
  const turns = Array.from({ length: 16 }, (_, turn) => both[turn % 2]);
  const replies = await Promise.all(turns.map(({ game }) => join(socket, game)));
  assert.deepEqual(replies.map(({ pid }) => pid), turns.map(({ pid }) => pid));
  assert.match((await games.status()).output, /a socket moves back and forth/);
  assert.match(await games.metrics(0), /^starling_worker_key_moves_delayed_total [1-9]/m);
});
