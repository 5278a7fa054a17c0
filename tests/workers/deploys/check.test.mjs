// `starling check`. Socket.IO clients replace the browser tabs, and a pipe replaces the user's answers. Needs
// WORKER_PYTHON.

import assert from "node:assert/strict";
import { existsSync, readFileSync } from "node:fs";
import { delimiter, join } from "node:path";
import { describe, test } from "node:test";
import { starling } from "../../support/cluster.mjs";
import { freshFolder } from "../../support/scratch.mjs";
import { Application, inPackage, server } from "../start/harness.mjs";

const chat = (extra = "") => server(`${extra}
  log("started");
  io.on("connection", (socket) => socket.on("join", (room, ack) => { socket.join(room); ack?.(); }));`);

/** Games that live in memory. An event or a request makes one, and a player enters it with its PIN. */
const games = (extra = "") => server(`${extra}
  const games = new Set(), make = () => games.add(crypto.randomUUID()).values().toArray().at(-1);
  app.post("/games", (_, response) => response.json({ pin: make() }));
  io.on("connection", (socket) => socket
    .on("make", (ack) => ack({ pin: make() }))
    .on("enter", ({ pin }, ack) => ack(games.has(pin))));`);
const RULES = ["--route-by", "event:enter[0].pin", "--route-by", "ack:make[0].pin"];

/** A new tab enters a game. Resolves to whether its process has that. */
const enter = (tab, pin, name = "guest") => tab.emitWithAck("enter", { version: "1.4.0", name, pin });

/** Opens a game in two tabs that never reconnect. */
async function play(app, make = (host) => host.emitWithAck("make")) {
  await app.asked();
  const host = app.client({ reconnection: false });
  await app.until(() => host.connected);
  const { pin } = await make(host);
  const hasHost = await enter(host, pin, "host");
  const guest = app.client({ reconnection: false });
  return { pin, host, guest, works: (await enter(guest, pin)) && hasHost };
}

/** Runs `starling check` on the command `words`, after writing `source` to the file that its last word names. */
async function check(t, source, words = ["node", "server.js"], variables = {}) {
  const app = await Application.create(t);
  app.write(words.at(-1), source);
  app.spawn([starling(), "check", ...words], { PORT: app.port, TMPDIR: freshFolder(), ...variables });
  let answered = 0;
  return Object.assign(app, {
    asked: () => app.until(() => app.output.split("[y/n]").length > answered + 1),
    async answer(line) {
      await app.asked();
      answered++;
      app.child.stdin.write(`${line}\n`);
    },
    /** Opens a tab that joins a room at each connect. The node gives it to the process with the fewest clients. */
    async tab(room = "chat") {
      await app.asked();
      const tab = app.client();
      await tab.emitWithAck("join", room);
      return tab.on("connect", () => tab.emit("join", room));
    },
    async ends(code, pattern) {
      assert.equal(await app.exited, code, app.output);
      assert.match(app.output, pattern);
      assert.deepEqual(app.processes(), []);
    },
  });
}

describe("a check", { concurrency: 4 }, () => {
  test("reports a room that clients lose in the deploy, although the user has noticed no problem", async (t) => {
    const app = await check(t, chat());
    for (const tab of [await app.tab(), await app.tab()]) await tab.emitWithAck("join", "alerts");
    await app.answer("y");
    await app.answer("y");
    await app.ends(4, /room memberships: 4 before, 2 after[^]*FAULT: .* the room "alerts": .* --recover\. .* memory, .* --linger`\n$/);
  });

  test("asks again until a room spans two processes, and then passes with the command for `start`", async (t) => {
    const app = await check(t, chat(), ["--reload", "--recover", "--", "node", "server.js"], {
      STARLING_WORKERS__CONNECT_RATE: "50",
      STARLING_STORE__KIND: "sled",
    });
    const first = await app.tab();
    await app.answer("maybe");
    await app.answer("y");
    await app.tab("lobby");
    assert.match(app.output, /fewer than two tabs/);
    const third = await app.tab("other");
    const [same, other] = third.seen.hello[0] === first.seen.hello[0] ? ["chat", "lobby"] : ["lobby", "chat"];
    await third.emitWithAck("join", same);
    await app.answer("y");
    await app.asked();
    assert.match(app.output, /all on one process/);
    await third.emitWithAck("join", other);
    await app.answer("YES");
    await app.answer("y");
    await app.ends(0, /reloading[^]*\n {2}STARLING_WORKERS__CONNECT_RATE=50 starling start --workers 2 --recover -- node server.js\n$/);
    assert.ok(app.output.includes(`2 processes serve http://localhost:${app.port}\n`));
    assert.deepEqual(app.log, []);
    assert.doesNotMatch(app.output.split("[y/n]").at(-1), /WARN/);
    assert.equal(readFileSync(app.output.match(/output goes to (.*)/)[1], "utf8").match(/> started/g).length, 4);
  });

  test("advises route_by if the user reports a problem before the deploy", async (t) => {
    const app = await check(t, chat());
    await app.answer("n");
    await app.ends(4, /then reload one\.[^]*FAULT: .*route_by.*--workers 1/);
  });

  for (const [source, make] of [
    ["ack:make[0].pin", () => undefined],
    ["reply:/games[0].pin", (app) => async () => (await fetch(`${app.url}/games`, { method: "POST" })).json()],
  ]) {
    test(`finds the rule ${source}, checks again with it, and keeps the game through the deploy`, async (t) => {
      const app = await check(t, games());
      const tries = [];
      for (const works of [false, true, true]) {
        tries.push(await play(app, make(app)));
        assert.equal(tries.at(-1).works, works, app.output);
        await app.answer(works ? "y" : "n");
      }
      const { pin, host, guest } = tries.at(-1);
      await app.asked();
      guest.disconnect();
      assert.deepEqual([await enter(host, pin), await enter(app.client(), pin)], [true, true]);
      await app.answer("y");
      await app.ends(0, /rule event:enter\[0\].pin: 2 match\(es\)\n[^]*old processes linger[^]*Deploy with `starling reload`/);
      const flags = `--route-by 'event:enter[0].pin' --route-by '${source}'`;
      assert.ok(app.output.includes(`  starling start --workers 2 ${flags} --linger 1h -- node server.js\n`), app.output);
      assert.ok(tries.every(({ pin }) => !app.output.includes(pin)));
    });
  }

  test("fails if the rules give each tab a key of its own, although the user has noticed no problem", async (t) => {
    const app = await check(t, games(), ["--route-by", "event:enter[0].name", "--route-by", "query:pin", "--", "node", "server.js"]);
    const { host, guest } = await play(app);
    assert.notEqual(host.seen.hello[0], guest.seen.hello[0]);
    await app.answer("y");
    await app.ends(4, /name: 2 match\(es\)\nrule query:pin: 0 match\(es\)\n[^]*FAULT: the two tabs never shared a key/);
  });

  test("fails if the middleware refuses a socket that moves", async (t) => {
    const once = `io.use((socket, next) => fs.writeFile(socket.handshake.auth.ticket, "", { flag: "wx" }, (error) => next(error ?? undefined)));`;
    const app = await check(t, games(once), [...RULES, "--", "node", "server.js"]);
    await app.asked();
    const { pin } = await app.client({ auth: { ticket: "first" } }).emitWithAck("make");
    const guest = app.client({ auth: (send) => send({ ticket: crypto.randomUUID() }) });
    guest.on("connect", () => guest.emit("enter", { pin }, () => (guest.hasEntered = true)));
    await app.until(() => guest.hasEntered);
    await app.answer("y");
    await app.ends(4, /1 refused[^]*FAULT: the middleware has refused sockets that moved/);
  });

  test("names the rules and --linger if one process loses its game in the deploy", async (t) => {
    const app = await check(t, games(), ["--workers", "1", "--", "node", "server.js"]);
    const { host, guest } = await play(app);
    for (const tab of [host, guest]) tab.io.reconnection(true);
    await app.answer("y");
    await app.answer("n");
    await app.ends(4, /check again with --route-by 'event:enter\[0\].pin' --route-by 'ack:make\[0\].pin' --linger 1h\n$/);
  });

  test("finds a Python handler that raises after its socket has moved, and advises against --resume if the user then reports a problem", async (t) => {
    const source = `
import os, socketio, uvicorn
sio, names = socketio.AsyncServer(async_mode="asgi"), {}
sio.on("join", lambda sid, room: names.update({sid: room}))
sio.on("say", lambda sid: names[sid])
uvicorn.run(socketio.ASGIApp(sio), port=int(os.environ["PORT"]))`;
    const PYTHONPATH = [inPackage("../python/src"), inPackage("../python")].join(delimiter);
    const words = ["--resume", "--reload", "--", process.env.WORKER_PYTHON, "-B", "server.py"];
    const app = await check(t, source, words, { PYTHONPATH, STARLING_KEY: "other" });
    const [tab] = [await app.tab(), await app.tab()];
    await app.answer("y");
    await app.asked();
    tab.emit("say");
    await app.answer("n");
    await app.ends(4, /FAULT: the event "say" raises an exception in 1 of 1 calls\nFAULT: .*without --resume\..*\n$/);
  });

  test("notes why --resume has had no effect", async (t) => {
    const source = chat(`io.on("connection", (socket) => socket.on("join", (room) => (socket.room = room)));`);
    const app = await check(t, source, ["--workers", "1", "--resume", "--reload", "--", "node", "server.js"]);
    await app.tab();
    await app.tab();
    await app.answer("y");
    await app.answer("y");
    await app.ends(0, /note: --resume had no effect/);
    assert.match(app.output, /note: socket.room does not move/);
  });

  test("finds a deploy that fails", async (t) => {
    const app = await check(t, chat(), ["--workers", "1", "--", "node", "server.js"]);
    await app.tab();
    await app.tab();
    app.write("server.js", `throw new Error("no database");`);
    await app.answer("y");
    await app.ends(4, /no database[^]*FAULT: the deploy has failed/);
  });

  test("has no verdict at the end of its input, after a signal, or for an application that does not start", async (t) => {
    const [ended, interrupted] = [await check(t, chat()), await check(t, chat())];
    ended.child.stdin.end();
    await ended.ends(1, /no verdict: the input ended/);
    await interrupted.asked();
    interrupted.child.kill("SIGINT");
    await interrupted.ends(1, /no verdict: the check was interrupted/);
    const broken = await check(t, `console.error("no database"); process.exit(4);`);
    await broken.ends(1, /no database\n[^]*ended before it served[^]*--workers 1/);
  });

  test("has no verdict for an application with a second Socket.IO server", async (t) => {
    const app = await check(t, chat(`require("socket.io")(http, { path: "/side" });`), ["--adapter", "keep", "--", "node", "server.js"]);
    await app.until(() => /no verdict|y\/n/.test(app.output));
    app.child.stdin.on("error", () => {}).write("y\n");
    await app.ends(1, /no verdict: .*further Socket.IO server at \/side/);
  });

  test("does not touch a running instance, whichever setting names its port or store", async (t) => {
    const real = await Application.create(t);
    real.write("server.js", server().replace(`process.env.PORT, "127.0.0.1"`, `{ port: process.env.PORT, reusePort: true }`));
    await real.start(["--", "node", "server.js"]).serving();
    const user = real.client();
    await real.until(() => user.connected);

    const sharing = await check(t, readFileSync(join(real.folder, "server.js"), "utf8"), undefined, { PORT: real.port });
    await sharing.ends(1, /Address already in use/);

    const [, admin] = real.admin;
    const store = join(freshFolder(), "store");
    real.write("starling.toml", `server.admin_listen = "${new URL(admin).host}"\nstore.dir = "${store}"`);
    const source = `Object.assign(process.env, { STARLING_URL: "${admin}" });` + chat(`
      if (process.env.STARLING_SECRET) throw new Error("has the secret");
      const emitter = new (require("starling-worker/emitter").Emitter)({ url: "${admin}" });
      io.on("connection", (socket) => socket.on("job", () => emitter.emit("said", "from a job")));`);
    const words = ["--config", join(real.folder, "starling.toml"), "--replay", "said", "--", "node", "server.js"];
    const app = await check(t, source, words, { STARLING_CLUSTER: `127.0.0.1:${real.port + 2}`, STARLING_SECRET: "short" });
    const tab = await app.tab();
    tab.emit("job");
    await app.until(() => tab.seen.said.length > 0);
    const { code } = await app.command(["restart", "--port", app.port]);
    assert.notEqual(code, 0);
    await app.answer("n");
    await app.ends(4, /FAULT/);
    assert.deepEqual([user.seen.said, user.seen.disconnect, tab.seen.hello.length, existsSync(store)], [[], [], 1, false]);
  });
});
