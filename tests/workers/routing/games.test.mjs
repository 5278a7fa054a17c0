// Games that live in memory work on two instances, with keys from events, requests and the server's own replies.

import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { after, before, describe, test } from "node:test";
import parser from "socket.io-msgpack-parser";
import { ask, Games, join, newGame, SERVERS } from "./games.mjs";

const range = (length) => Array.from({ length }, (_, index) => index);

for (const [language, command] of Object.entries(SERVERS)) {
  describe(`games in ${language}`, () => {
    const games = new Games();
    before(() => games.start(command));
    after(() => games.stop());

    for (const [name, options] of [
      ["on its defaults", {}],
      ["that polls", { transports: ["polling"] }],
      ["in another namespace", { namespace: "/other" }],
    ]) {
      test(`a socket ${name} moves to its game, with its id and its later events in order`, async () => {
        const { game, host, pid } = await games.hosted(0, options);
        const guest = await games.player(1, options);
        const { id } = guest;
        const first = ask(guest, "slow");
        const joined = join(guest, game);
        for (const move of range(50)) guest.emit("move", move);
        assert.notEqual(await first, pid);
        assert.equal((await joined).pid, pid);
        await games.until(() => host.heard.length === 50 && guest.heard.length === 50);
        assert.deepEqual([host.heard, guest.heard, guest.id, guest.disconnects], [range(50), range(50), id, []]);
      });
    }

    test("a number equals its text, and an event may have binary data", async () => {
      const { pid } = await join(await games.player(0), "4711");
      assert.equal((await ask(await games.player(1), "join", { photo: Buffer.from([1]), game: 4711 })).pid, pid);
    });

    test("players who name a new game at the same moment share one process", async () => {
      const pairs = await Promise.all(range(15).map(() => Promise.all([games.player(0), games.player(1)])));
      const play = (pair, game) => Promise.all(pair.map((socket) => join(socket, game)));
      for (const [first, second] of await Promise.all(pairs.map((pair) => play(pair, newGame()))))
        assert.equal(first.pid, second.pid);
      assert.deepEqual(pairs.flat().flatMap(({ disconnects }) => disconnects), []);
    });

    test("auth and the query name a game, and an event outranks them", async () => {
      const [near, far] = [await games.hosted(0), await games.hosted(1)];
      for (const place of ["auth", "query"]) {
        const socket = await games.player(1, { [place]: { game: near.game } });
        assert.equal((await ask(socket, "state")).pid, near.pid);
        assert.equal((await join(socket, far.game)).pid, far.pid);
      }
    });

    test("requests find a game by their path or body, also when it has no player", async () => {
      const { game, host, pid } = await games.hosted(0);
      host.emit("move", "e4");
      await games.until(() => host.heard.length === 1);
      host.disconnect();
      for (const request of [[`/games/${game}`], ["/peek", { game }], ["/peek", new URLSearchParams({ game })]])
        assert.deepEqual(await games.request(1, ...request), { pid, moves: ["e4"] });
    });

    if (language !== "Flask") {
      test("a plain WebSocket follows its key", async (t) => {
        const { game, pid } = await games.hosted(0);
        const socket = new WebSocket(`${games.instances[1].url}/games/${game}`);
        t.after(() => socket.close());
        assert.equal(JSON.parse((await once(socket, "message"))[0].data).pid, pid);
      });
    }

    const makers = {
      "an event": async (pin) => once((await games.player(0)).emit("create", pin), "created"),
      "an ack": async (pin) => ask(await games.player(0), "open", pin),
      "a response": (id) => games.request(0, "/games", { id }),
    };
    for (const [name, make] of Object.entries(makers)) {
      test(`a PIN in ${name} leads to its game at once, although it was guessed elsewhere before`, async () => {
        const pin = newGame();
        const [early, late] = [await games.player(1), await games.player(1)];
        assert.equal((await ask(early, "guess", pin)).moves, null);
        await make(pin);
        for (const socket of [late, early]) assert.deepEqual((await ask(socket, "guess", pin)).moves, []);
        assert.deepEqual([early.disconnects, late.disconnects], [[], []]);
      });
    }

    test("a sign-in and its room go with a socket from game to game, and the old game's room does not", async () => {
      const [near, far] = [await games.hosted(0), await games.hosted(1)];
      const socket = await games.player(1);
      await ask(socket, "signIn", "ada");
      for (const { game, pid } of [near, far, near])
        assert.deepEqual(await join(socket, game), { pid, game, moves: [], user: "ada", rooms: [`game:${game}`, "user:ada"] });
    });

    test("a socket that makes a game and names another at once does not bring the new PIN along", async () => {
      const { game, pid } = await games.hosted(0);
      const socket = await games.player(1);
      socket.emit("create", newGame()).emit("watch", { game });
      assert.deepEqual(await ask(socket, "state"), { pid, moves: null, user: null, rooms: [], game: null });
    });

    test("status shows the keys, the matches and the moves, and no problem", async () => {
      const { code, output } = await games.status();
      assert.equal(code, 0, output);
      assert.match(output, /keys of .*: \d+ open/);
      assert.match(output, /rule ack:open\[0\]: 1 match/);
      assert.match(output, /moves to a key's worker: \d+ done, 0 refused, 0 failed; 3 room\(s\) dropped/);
    });

    test("a ticket that works once is not accepted twice, and a client with a new one returns to its game", async () => {
      const { game, pid } = await games.hosted(0);
      const auth = (give) => {
        const ticket = `${games.instances[0].folder}/${newGame()}`;
        writeFileSync(ticket, "");
        give({ ticket });
      };
      const socket = await games.player(1, { auth });
      await assert.rejects(join(socket, game), /disconnected/);
      assert.equal((await join(socket, game)).pid, pid);
      assert.deepEqual(socket.disconnects, ["transport close"]);
      assert.match((await games.status()).output, /middleware has refused.* 1 refused|1 refused.*middleware has refused/s);
    });

    test("status fails when two processes have made the same key, and the first game goes on", async () => {
      const { game, host, pid } = await games.hosted(0);
      await ask(await games.player(1), "open", game);
      const { code, output } = await games.status();
      assert.notEqual(code, 0);
      assert.match(output, /two workers have had the same key/);
      assert.deepEqual([(await join(await games.player(1), game)).pid, host.disconnects], [pid, []]);
    });
  });
}

for (const language of ["Node.js", "asyncio"]) {
  test(`the rules read MessagePack in ${language}`, async (t) => {
    const games = new Games();
    t.after(() => games.stop());
    await games.start(SERVERS[language], { variables: { PACKED: "1" } });
    const pin = newGame();
    const host = await games.player(0, { parser });
    await ask(host, "open", pin);
    assert.deepEqual(await ask(await games.player(1, { parser }), "guess", pin), await ask(host, "state"));
  });
}
