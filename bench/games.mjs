// `cargo xtask trial games`: what a second process gives a game in memory, and what its routing rules cost.
//
// It needs root, for a memory cgroup. The sides of a comparison run at once, and get their work in alternating
// slices.

import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import WebSocket from "ws";
import { Container } from "../tests/support/container.mjs";
import { cpuMs, descendants } from "../tests/support/usage.mjs";
import { Application } from "../tests/workers/start/harness.mjs";
import { median } from "./statistics.mjs";

const RULES = ["event:*[0].game", "event:guess[0]", "emit:created[0].game", "emit:created[0].pin"];
const ROUNDS = 7;
const GAMES = 40;
const SLICE_MS = 2000;
const HEAVY_ITERATIONS = 400_000;
const KEYS = 100_000;

/** @type {<T>(count: number, make: (index: number) => Promise<T>) => Promise<T[]>} */
const together = (count, make) => Promise.all(Array.from({ length: count }, (_, index) => make(index)));
/** @type {(values: number[], digits?: number) => string} */
const spread = (values, digits = 2) =>
  `${median(values).toFixed(digits)} (${Math.min(...values).toFixed(digits)} to ${Math.max(...values).toFixed(digits)})`;

/** Without `workers`, it is a stock server. @type {(workers?: number, rules?: string[], launcher?: string[]) => Promise<Application>} */
async function serve(workers, rules = RULES, launcher = []) {
  const app = await Application.create();
  app.write("server.js", readFileSync(new URL("games_application.cjs", import.meta.url)));
  if (workers) {
    const flags = rules.flatMap((rule) => ["--route-by", rule]);
    await app.start(["--workers", workers, ...flags, "node", "server.js"], {}, { launcher }).serving(workers);
  } else {
    app.spawn([process.execPath, "server.js"], { PORT: app.port });
    await app.until(() => fetch(`${app.url}/socket.io/`).catch(() => false));
  }
  return app;
}

/** Connects a player, and returns a function that sends an event and resolves to its ack. @param {Application} app */
async function player(app) {
  const socket = new WebSocket(`${app.url}/socket.io/?EIO=4&transport=websocket`);
  socket.on("message", (data) => {
    const text = String(data);
    if (text === "2") socket.send("3");
    else if (text.startsWith("0")) socket.send("40");
    else if (!text.startsWith("42")) socket.emit("reply", text);
  });
  await once(socket, "reply");
  return async (/** @type {unknown[]} */ ...event) => {
    socket.send(`420${JSON.stringify(event)}`);
    return JSON.parse((await once(socket, "reply"))[0].slice(3))[0];
  };
}

/** Opens games of two players. Returns a function that makes a move for each. @param {Application} app */
async function openGames(app) {
  const hosts = await together(GAMES, () => player(app));
  return together(GAMES, async (index) => {
    const game = randomUUID();
    await hosts[index]("join", { game });
    await (await player(app))("join", { game });
    return (/** @type {number} */ iterations) => hosts[index]("move", { game, iterations, note: "x".repeat(100) });
  });
}

async function secondProcess() {
  const apps = [await serve(), await serve(1), await serve(2)];
  const games = await Promise.all(apps.map(openGames));
  const rates = apps.map(() => /** @type {number[]} */ ([]));
  for (let round = 0; round <= ROUNDS; round++) {
    for (const [side, moves] of games.entries()) {
      const start = performance.now();
      let count = 0;
      await together(GAMES, async (index) => {
        for (; performance.now() < start + SLICE_MS; count++) await moves[index](HEAVY_ITERATIONS);
      });
      if (round > 0) rates[side].push((1000 * count) / (performance.now() - start));
    }
  }
  console.log(`moves a second on a stock server: ${spread(rates[0], 0)}`);
  for (const side of [1, 2])
    console.log(`on ${side} process(es): ${spread(rates[side].map((rate, round) => rate / rates[0][round]))} times that`);
  // The other descendants only start the two.
  const times = descendants(apps[2].child.pid).map(cpuMs).toSorted((a, b) => b - a).slice(0, 2);
  const total = times.reduce((sum, ms) => sum + ms);
  console.log(`the two processes' shares of their CPU time: ${times.map((ms) => (ms / total).toFixed(2)).join(", ")}`);
  await Promise.all(apps.map((app) => app.kill()));
}

async function eventCost() {
  const ratios = [];
  for (let round = 0; round < ROUNDS; round++) {
    const apps = await Promise.all([serve(1), serve(1, [])]);
    const games = await Promise.all(apps.map(openGames));
    const play = async () => {
      const before = apps.map(({ child }) => cpuMs(child.pid));
      for (let slice = 0; slice < 500; slice++) for (const moves of games) await Promise.all(moves.map((move) => move(0)));
      return apps.map(({ child }, side) => cpuMs(child.pid) - before[side]);
    };
    await play();
    const [withRules, without] = await play();
    ratios.push(withRules / without);
    await Promise.all(apps.map((app) => app.kill()));
  }
  console.log(`the node's CPU time for an event with ${RULES.length} rules: ${spread(ratios)} times that without`);
}

/** The milliseconds until a `join` is acknowledged, and the process. */
async function timedJoin(/** @type {Awaited<ReturnType<typeof player>>} */ ask, /** @type {string} */ game) {
  const start = performance.now();
  const pid = await ask("join", { game });
  return { ms: performance.now() - start, pid };
}

async function moveTime() {
  const app = await serve(2);
  const game = randomUUID();
  const host = await timedJoin(await player(app), game);
  const times = { "with a new key": [], "with a move": [] };
  for (let count = 0; count < 600; count++) {
    const ask = await player(app);
    const first = await timedJoin(ask, randomUUID());
    const second = await timedJoin(ask, game);
    times["with a new key"].push(first.ms);
    if (first.pid !== host.pid) times["with a move"].push(second.ms);
  }
  for (const [kind, values] of Object.entries(times)) console.log(`${values.length} joins ${kind}: ${spread(values)} ms`);
  await app.kill();
}

async function manyKeys() {
  const containers = [new Container(256), new Container(256)];
  const apps = await Promise.all(containers.map(({ launcher }) => serve(1, RULES, launcher)));
  const players = await Promise.all(apps.map((app) => together(50, () => player(app))));
  const name = (side, count, key) =>
    Promise.all(players[side].map(async (ask, index) => {
      for (let done = 0; done < count / 50; done++) await ask("join", { game: key(index, done) });
    }));
  // The second side repeats 1,000 keys, so that both have done the same work before they are compared.
  await name(0, KEYS, () => randomUUID());
  await name(1, KEYS, (index, done) => `${index} ${done % 20}`);
  for (const [side, container] of containers.entries()) {
    const keys = /keys of .*: (.*)/.exec((await apps[side].command(["status", ...apps[side].admin])).output)?.[1];
    console.log(`in 256 MiB, with keys (${keys}): ${Math.round(container.used() / 2 ** 20)} MiB in use, and ${container.kills()} kills`);
  }
  const times = apps.map(() => /** @type {number[]} */ ([]));
  for (let count = 0; count < 1000; count++)
    for (const side of [0, 1]) times[side].push((await timedJoin(players[side][count % 50], randomUUID())).ms);
  console.log(`a join with a new key: ${median(times[0]).toFixed(2)} ms and ${median(times[1]).toFixed(2)} ms`);
  await Promise.all(apps.map((app) => app.kill()));
  await Promise.all(containers.map((container) => container.remove()));
}

for (const part of [secondProcess, eventCost, moveTime, manyKeys]) await part();
