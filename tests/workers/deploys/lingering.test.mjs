// After `reload --linger` or SIGTERM, an old process keeps serving its clients and their `route_by` keys, and gets no
// other clients.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { describe, test } from "node:test";
import { Application, server } from "../start/harness.mjs";
import { clusterOf } from "../start/service.mjs";

const BY_GAME = { STARLING_WORKERS__ROUTE_BY: "query:game" };
const NO_SHARED_STATE = { STARLING_WORKERS__ROUTE_BY: "[]" };
const GAMES = ["a", "b", "c", "d", "e", "f"];

/** A server that counts each game's moves in memory, and broadcasts its version on a timer. */
const release = (app, version, extra = "") =>
  app.write("server.js", server(`
    const moves = {};
    app.get("/version", (_, response) => response.send("${version}"));
    for (const namespace of [io, io.of(/^\\/\\w+$/)]) namespace.on("connection", (socket) => socket.on("move", (ack) => {
      const { game } = socket.handshake.query;
      ack({ version: ${version}, pid: process.pid, moves: (moves[game] = (moves[game] ?? 0) + 1) });
    }));
    setInterval(() => io.emit("said", ${version}), 50);
    ${extra}`));

async function started(t, flags = [], variables = NO_SHARED_STATE, extra = "") {
  const app = await Application.create(t);
  release(app, 1, extra);
  await app.start([...flags, "node", "server.js"], variables).serving();
  return app;
}

/** Instances of one cluster, each linked to the workers of all. */
async function cluster(t, size, flags, variables) {
  const apps = await Promise.all(Array.from({ length: size }, () => Application.create(t)));
  const addresses = apps.map((app) => clusterOf(app).STARLING_CLUSTER);
  const shared = { ...clusterOf(apps[0]), STARLING_CLUSTER: addresses.join(), ...variables };
  for (const [index, app] of apps.entries()) {
    release(app, 1);
    app.start([...flags, "node", "server.js"], { ...shared, STARLING_CLUSTER__MESH_LISTEN: addresses[index] });
  }
  await Promise.all(apps.map((app) => app.serving()));
  const isLinked = ({ nodes }) => nodes.length === size && nodes.every(({ workers }) => workers.length === size);
  await apps[0].until(async () => isLinked(await get(apps[0], "/api/workers")));
  return apps;
}

const get = async (app, path) => (await fetch(app.admin[1] + path)).json();
const lingering = async (app) => Object.values((await get(app, "/api/lingering")).workers);
const isReady = async (app) => (await fetch(`${app.admin[1]}/readyz`)).ok;
const player = (app, game) => app.client(game ? { query: { game } } : {});
const move = (socket) => socket.timeout(60_000).emitWithAck("move");
const each = async (sockets, field) => (await Promise.all(sockets.map(move))).map((reply) => reply[field]);
const runs = (app, pid) => app.processes().includes(pid);
const reaches = (app, socket, version) => app.until(() => socket.seen.said.at(-1) === version);

function deploy(app, version, ...flags) {
  release(app, version);
  return app.deploy("reload", flags);
}

/** Opens a game at `host`, whose process gets it, and keeps it open through `entry`. */
async function gameOn(host, entry) {
  const game = randomUUID();
  await host.page(`/version?game=${game}`);
  const socket = player(entry, game);
  const { pid } = await move(socket);
  assert.ok(runs(host, pid));
  return { game, socket, pid };
}

describe("lingering", { concurrency: 3 }, () => {
  test("open games stay with the old version, new ones begin on the new one, and the empty process ends", async (t) => {
    const app = await started(t, [], BY_GAME);
    const first = GAMES.map((game) => player(app, game));
    const [pid] = await each(first, "pid");
    const output = await deploy(app, 2, "--linger", "1h");
    assert.match(output, /lingering with 6 client\(s\) and 6 key\(s\), for at most (1h|59m)/);
    assert.doesNotMatch(output, /warning/);
    assert.deepEqual(first.flatMap(({ seen }) => seen.disconnect), []);

    for (const socket of first) socket.disconnect();
    await app.until(async () => (await lingering(app))[0].clients === 0);
    const returned = GAMES.map((game) => player(app, game));
    assert.deepEqual(await each(returned, "moves"), [2, 2, 2, 2, 2, 2]);
    const fresh = [...GAMES.map((game) => player(app, `new ${game}`)), player(app)];
    assert.deepEqual(await each(fresh, "version"), [2, 2, 2, 2, 2, 2, 2]);
    assert.deepEqual([await app.page("/version"), await app.page("/version")], ["200 2", "200 2"]);

    // The supervisor counts the clients only periodically.
    await app.until(async () => (await lingering(app))[0].clients === 6);
    const status = await app.command(["status", ...app.admin]);
    assert.equal(status.code, 0, status.output);
    assert.match(status.output, /lingering.*6 client\(s\) and 6 key\(s\)/s);
    for (const socket of returned) socket.disconnect();
    await app.until(() => !runs(app, pid));
    assert.deepEqual(fresh.flatMap(({ seen }) => seen.disconnect), []);
  });

  test("without a cluster, a broadcast of the old or new version reaches only its own clients, also after a crash", async (t) => {
    const app = await started(t);
    const old = player(app);
    await move(old);
    await deploy(app, 2, "--linger", "1h");
    const fresh = player(app);
    process.kill((await move(fresh)).pid, "SIGKILL");
    await app.until(() => fresh.seen.hello.length === 2);
    const heard = fresh.seen.said.length;
    await app.until(() => fresh.seen.said.length > heard + 10);
    assert.deepEqual([old, fresh].map(({ seen }) => [...new Set(seen.said)]), [[1], [2]]);
    const further = old.io.socket("/further");
    t.after(() => further.disconnect());
    assert.equal((await move(further)).version, 1);

    const { pid } = await move(old);
    const { code, output } = await app.command(["reload", "--finish", ...app.admin]);
    assert.deepEqual([code, output, runs(app, pid)], [0, "stopped 1 lingering process(es) with 1 client(s)\n", false]);
    await reaches(app, old, 2);
  });

  test("a fourth lingering version stops the oldest, a failed reload changes nothing, and a new time limit applies to all", async (t) => {
    const app = await started(t, ["--linger", "1h"], BY_GAME);
    const players = [];
    for (const version of [2, 3, 4, 5]) {
      players.push(player(app, `game ${version}`));
      await move(players.at(-1));
      await deploy(app, version);
    }
    await reaches(app, players[0], 5);
    app.write("server.js", "throw new Error();");
    assert.equal((await app.reload("--linger", "0s")).code, 1);
    assert.deepEqual(await each(players, "version"), [5, 2, 3, 4]);
    await deploy(app, 6, "--linger", "1s");
    await Promise.all(players.map((socket) => reaches(app, socket, 6)));
  });

  test("a restart, a reload without --linger and a stop each end all lingering processes with SIGTERM", async (t) => {
    const handler = `process.on("SIGTERM", () => process.exit(log("signal")));`;
    const app = await started(t, [], NO_SHARED_STATE, handler);
    const ends = [() => app.deploy("restart"), () => app.deploy("reload"), () => app.stop()];
    for (const [round, end] of ends.entries()) {
      const { pid } = await move(player(app));
      await app.deploy("reload", ["--linger", "1h"]);
      assert.equal(app.log.length, 2 * round);
      await end();
      assert.equal(runs(app, pid), false);
      await app.until(() => app.log.length === 2 * round + 2);
    }
  });

  test("with --resume, clients move only when the lingering ends, and a crashed old process is not restarted", async (t) => {
    const app = await started(t, ["--resume", "--workers", "2"]);
    await app.serving(2);
    const players = GAMES.map(() => player(app));
    const pids = await each(players, "pid");
    await deploy(app, 2, "--linger", "1h");
    assert.deepEqual(await each(players, "pid"), pids);
    process.kill(pids[0], "SIGKILL");
    await app.until(() => app.output.includes("is not started again"));
    assert.equal((await app.command(["reload", "--finish", ...app.admin])).code, 0);
    assert.deepEqual(await each(players, "version"), [2, 2, 2, 2, 2, 2]);
    assert.deepEqual([players.flatMap(({ seen }) => seen.disconnect), await lingering(app)], [[], []]);
  });

  test("with route_by namespace, namespaces in use stay with the old version, and its connections can open another there", async (t) => {
    const app = await started(t, [], { STARLING_WORKERS__ROUTE_BY: "namespace" });
    const join = (name) => app.client({ autoConnect: false }).io.socket(name).connect();
    const sockets = [join("/open")];
    t.after(() => sockets.forEach((socket) => socket.disconnect()));
    await move(sockets[0]);
    await deploy(app, 2, "--linger", "1h");
    sockets.push(join("/open"), join("/new"), sockets[0].io.socket("/further").connect());
    assert.deepEqual(await each(sockets, "version"), [1, 1, 2, 1]);
  });

  test("without route_by, a reload, a flag, a variable and a file that linger are refused", async (t) => {
    const app = await started(t, [], {});
    const { pid } = await move(player(app));
    const { code, output } = await app.reload("--linger", "1h");
    assert.deepEqual([code, (await move(player(app))).pid], [1, pid]);
    assert.match(output, /lingering needs workers.route_by/);
    await deploy(app, 2, "--linger", "0s");
    await app.stop();

    app.write("linger.toml", 'drain.linger = "1h"');
    for (const [flags, variables] of [[["--linger", "1h"]], [["--config", "linger.toml"]], [[], { STARLING_DRAIN__LINGER: "1h" }]]) {
      app.output = "";
      assert.equal(await app.start([...flags, "node", "server.js"], variables).exited, 78);
      assert.match(app.output, /lingering needs workers.route_by/);
    }
    app.write("linger.toml", 'drain.linger = "1h"\nworkers.route_by = []');
    await app.start(["--config", "linger.toml", "node", "server.js"]).serving();
  });

  test("the warnings of a reload count only the new process", async (t) => {
    const app = await started(t);
    const old = player(app);
    await move(old);
    const visit = () => {
      const visitor = player(app).on("connect", () => visitor.emit("move", () => {}));
      setTimeout(() => visitor.disconnect(), 2000);
    };
    const timers = [setInterval(() => old.emit("move", () => {}), 10), setInterval(visit, 200)];
    t.after(() => timers.forEach(clearInterval));
    const versions = [
      [`io.use((_, next) => next(new Error("no")));`, /the new version has refused \d+ of \d+ clients/],
      ["", /the event "move" has lost its handler/],
      [`process.on("uncaughtException", () => {}); io.on("connection", (socket) => socket.on("move", () => missing));`, /the event "move" raises an exception/],
    ];
    for (const [code, warning] of versions) {
      app.write("server.js", server(code));
      assert.match(await app.deploy("reload", ["--linger", "1h"]), warning);
    }
  });

  test("flags that contradict lingering are refused, and the only instance stops at SIGTERM", async (t) => {
    const app = await started(t, ["--linger", "1h"]);
    for (const words of ["restart --linger 1h", "reload --linger 1h --stop-first", "reload --linger 5", "reload --linger 2M", "reload --finish --force"])
      assert.equal((await app.command([...words.split(" "), ...app.admin])).code, 2, words);
    for (const body of ['{"restart": true, "linger_s": 1}', '{"linger_s": 18446744073709551615}']) {
      const request = { method: "POST", headers: { "content-type": "application/json" }, body };
      assert.equal((await fetch(`${app.admin[1]}/api/reload`, request)).status, 400);
    }
    await move(player(app));
    await app.stop();
  });

  test("in a cluster, a game continues through any instance, after a reload and after SIGTERM", async (t) => {
    const [a, b] = await cluster(t, 2, ["--linger", "1h"], BY_GAME);
    const replaced = await gameOn(a, b);
    await deploy(a, 2);
    const [stopping, elsewhere] = [await gameOn(a, b), await gameOn(b, a)];
    a.child.kill("SIGTERM");
    await a.until(async () => (await lingering(a)).length === 2);
    await b.until(async () => (await get(b, "/api/workers")).nodes.every(({ workers }) => workers.filter(({ state }) => state === "lingering").length === 2));
    assert.deepEqual([await isReady(a), await isReady(b)], [false, true]);
    for (const app of [a, b]) assert.match((await app.command(["status", ...app.admin])).output, /^HEALTHY$/m);

    const games = [replaced, stopping];
    const joined = games.map(({ game }) => player(b, game));
    assert.deepEqual(await each(joined, "moves"), [2, 2]);
    const fresh = GAMES.map((game, index) => player([a, b][index % 2], game));
    assert.deepEqual([...new Set(await each(fresh, "pid"))], [elsewhere.pid]);
    // A load balancer keeps sending clients to an unready instance for a while, so `a` must still serve new ones.
    const late = player(a);
    assert.deepEqual([await a.page("/version"), (await move(late)).version], ["200 2", 2]);

    for (const socket of [...fresh, ...joined, late, replaced.socket, stopping.socket]) socket.disconnect();
    await a.until(() => !runs(a, replaced.pid));
    assert.deepEqual([(await move(elsewhere.socket)).moves, elsewhere.socket.seen.disconnect], [2, []]);
    elsewhere.socket.disconnect();
    assert.equal(await a.exited, 0, a.output);
  });

  test("a lingering instance stops gracefully at a second signal, or when all other instances stop", async (t) => {
    const apps = await cluster(t, 3, ["--linger", "1h"], NO_SHARED_STATE);
    await Promise.all(apps.map((app) => move(player(app))));
    for (const app of apps.slice(0, 2)) {
      app.child.kill("SIGTERM");
      await app.until(async () => (await lingering(app))[0]?.left_s < 3600);
    }
    await apps[0].stop();
    assert.doesNotMatch(apps[0].output, /killing/);
    assert.equal(apps[1].child.exitCode, null);
    apps[2].child.kill("SIGINT");
    assert.deepEqual(await Promise.all([apps[1].exited, apps[2].exited]), [0, 0]);
  });
});
