// Trials with an application's unedited image, in the chart's StatefulSet and in a Deployment of its own.

import { io } from "socket.io-client";
import { STORED_ROOM } from "../../support/load/recovering.mjs";
import { check, seconds, sum, waitFor } from "../../support/report.mjs";
import { WRITABLE } from "../unedited.mjs";
import { isEven } from "./scaling.mjs";
import { checkVersions, withUsers } from "./workers.mjs";

/** @typedef {import("../main.mjs").Trial} Trial */
/** @typedef {import("../unedited.mjs").Unedited} Unedited */
/** @typedef {import("../unedited.mjs").Release} Release */
/** @typedef {import("../../support/load/load.mjs").Load} Load */

/** How long a broken version runs. It exceeds the 10 s after which an instance serves without its peers. */
const BROKEN_MS = 20_000;
/**
 * The balancing trial's users, allowed deviation between pods, and timeout. With fewer users, a pod could stay empty by
 * chance. `ms` covers the minute for which the cluster must be stable, and then the moves of clients.
 */
const BALANCED = { users: 150, deviation: 0.2, ms: 240_000 };

/** @param {Unedited} installation @param {Partial<Release>} changes */
async function deploy(installation, changes) {
  await installation.update(changes);
  await installation.rolledOut();
  await installation.healthy();
}

/** @param {Unedited} installation @param {Load} load */
async function roll(installation, load) {
  await deploy(installation, { version: "2" });
  await checkVersions(load, ["1", "2"]);
}

/** The roll also gives clients to the pods that are then removed. @param {Unedited} installation @param {Load} load */
async function scaleAndRoll(installation, load) {
  await deploy(installation, { replicas: 5 });
  await roll(installation, load);
  await deploy(installation, { replicas: 3 });
}

/**
 * Replaces pods without a signal handler, then pods that close their server, and then pods that exit.
 * @param {Unedited} installation @param {Load} load
 */
async function rollEachKindOfStop(installation, load) {
  const rollouts = [["no handler", "close"], ["io.close()", "exit"], ["process.exit()", ""]];
  for (const [stopped, ON_SIGTERM] of rollouts) {
    await deploy(installation, { variables: { ON_SIGTERM } });
    await load.served();
    await load.report(`the rollout of pods with ${stopped}`, installation.folder);
  }
}

/** @param {Unedited} installation */
async function scaleAndBalance(installation) {
  await installation.scale(5);
  const began = Date.now();
  const connections = await waitFor("the pods to be even", async () => {
    const counts = await installation.connections();
    return sum(counts) >= BALANCED.users && isEven(counts, BALANCED.deviation) && counts;
  }, BALANCED.ms);
  check(connections.length === 5, `${seconds(Date.now() - began)} after kubectl scale, the pods have ${connections} connections`);
}

/** @param {Unedited} installation */
async function stopAndStart(installation) {
  await installation.update({ replicas: 0 });
  await installation.healthy();
  await deploy(installation, { replicas: 3 });
}

/**
 * Sends one more event to each of twenty rooms from a new client, which must first receive the earlier ones.
 * @param {Unedited} installation @param {number} earlier @param {string} when
 */
async function checkReplay(installation, earlier, when) {
  const visits = Array.from({ length: 20 }, async (_, index) => {
    const [room, shown] = [`replayed-${index}`, []];
    const socket = io(`http://${installation.addresses.service.client}`, { forceNew: true, auth: { rooms: [room] } });
    socket.on("event", (_kind, id) => shown.push(id)).emit("request", room, "visit", earlier, () => {});
    await waitFor(`the live event of ${room}`, () => shown.includes(earlier)).finally(() => socket.disconnect());
    return shown.length === earlier + 1 && shown.every((id, place) => id === place);
  });
  const whole = (await Promise.all(visits)).filter(Boolean).length;
  check(whole === visits.length, `${when}, ${whole} of ${visits.length} late clients received ${earlier} old events`);
}

/** @param {Unedited} installation */
async function addHistoryUnderReadOnlyRoot(installation) {
  const { pods } = installation;
  await installation.update({ replay: ["event"] });
  const { pod } = await pods.nextFailure();
  const last = (await installation.kubectl("logs", pod)).trim().split("\n").at(-1);
  check(last.includes('store.kind = "memory"'), `without a folder, the new pod is refused: ${last}`);
  check(pods.all().filter(({ ready }) => ready).length === 3, "the three old pods serve meanwhile");
  await deploy(installation, { variables: { STARLING_STORE__DIR: `${WRITABLE}/store` } });
  check(pods.takeFailures().every((failure) => failure.pod === pod), "no other pod has failed");
  await checkReplay(installation, 0, "with a folder");
  await deploy(installation, { version: "2" });
  await checkReplay(installation, 1, "after a rollout");
  const log = await installation.kubectl("logs", pods.all()[0].name);
  check(log.includes(`the history is in ${WRITABLE}/store`), "the history is in that folder");
}

/**
 * Connects a player, and returns its socket and the pod whose process has its game.
 * @param {Unedited} installation @param {string} game
 */
async function play(installation, game) {
  const socket = io(`http://${installation.addresses.service.client}`, { forceNew: true, reconnection: false, query: { game }, auth: { rooms: [game] } });
  /** @type {{ socket: typeof socket, pod?: string, moves: number[] }} */
  const player = { socket, moves: [] };
  socket.on("welcome", (pod) => (player.pod = pod)).on("event", (_kind, move) => player.moves.push(move));
  await waitFor(`a player of ${game} to connect`, () => player.pod);
  return player;
}

/** @param {Unedited} installation */
async function finishGamesInRollout(installation) {
  const names = (/** @type {string} */ prefix) => Array.from({ length: 12 }, (_, index) => `${prefix}-${index}`);
  const begin = async (/** @type {string} */ name) => ({ name, players: [await play(installation, name), await play(installation, name)] });
  const [oldPods, old] = [installation.pods.all().map(({ name }) => name), await Promise.all(names("old").map(begin))];
  await installation.update({ version: "2" });
  await installation.rolledOut();
  // Wait until every old pod has had SIGTERM and is serving only its remaining clients. The rollout ends earlier,
  // because the last old pod first runs its preStop hook.
  for (const pod of oldPods) await waitFor(`${pod} to linger`, async () => (await installation.kubectl("logs", pod)).includes("the instance lingers"));
  for (const { name, players } of old) {
    players.pop().socket.disconnect();
    players.push(await play(installation, name));
  }
  const added = await Promise.all(names("new").map(begin));
  for (const { name, players } of [...old, ...added]) players[0].socket.emit("request", name, "move", 1, () => {});
  const players = [...old, ...added].flatMap((game) => game.players);
  await waitFor("each player to receive its game's move", () => players.every(({ moves }) => moves.length === 1));
  const isOn = (/** @type {boolean} */ isOld) => (/** @type {(typeof old)[0]} */ { players: [one, other] }) => one.pod === other.pod && oldPods.includes(one.pod) === isOld;
  const [kept, begun] = [old.filter(isOn(true)).length, added.filter(isOn(false)).length];
  check(kept === old.length, `${kept} of ${old.length} open games stayed on their old pod, also for a player who reconnected`);
  check(begun === added.length, `${begun} of ${added.length} new games began on a new pod`);
  const ended = Date.now();
  players.forEach(({ socket }) => socket.disconnect());
  await installation.healthy();
  console.log(`the old pods were gone ${seconds(Date.now() - ended)} after their last game`);
}

/** Stops all pods, and reads the stored room from their successors. @param {Unedited} installation @param {Load} load */
async function checkHistory(installation, load) {
  await stopAndStart(installation);
  const backup = await installation.cli("history", "backup", "-");
  const stored = [...backup.matchAll(/"page\\?",(\d+)/g)].map(([, n]) => Number(n)).sort((one, other) => one - other);
  const sent = load.checker.sentTo(STORED_ROOM);
  check(stored.join() === sent.join(), `the volumes have kept ${stored.length} of ${sent.length} messages`);
}

/**
 * @param {string} name
 * @param {Release["workload"]} workload
 * @param {number} staying How many old pods stay. A StatefulSet stops a pod before it starts the successor.
 * @returns {Trial}
 */
const broken = (name, workload, staying) => ({
  name,
  summary: `versions that crash, never listen or take another port halt the rollout of a ${workload}`,
  install: { workload, runtime: "node" },
  run: withUsers(async (installation, load) => {
    const { pods } = installation;
    const uids = () => pods.all().map(({ uid }) => uid);
    const old = uids();
    for (const version of ["crashing", "hanging", "misplaced"]) {
      const known = uids();
      await installation.update({ version });
      const hasStarted = ({ uid, container, restarts }) => !known.includes(uid) && (container || restarts > 0);
      await waitFor(`the ${version} version to start`, () => pods.all().some(hasStarted));
      const outcome = await installation.rolledOut(BROKEN_MS).catch((error) => error.message);
      const ready = pods.all().filter((pod) => pod.ready);
      const hasHalted = outcome.includes("timed out") && ready.length === staying && ready.every(({ uid }) => old.includes(uid));
      check(hasHalted, `after ${seconds(BROKEN_MS)} of the ${version} version, exactly ${staying} old pods are ready`);
    }
    const failed = new Set(pods.takeFailures().map(({ pod }) => pod));
    check(failed.size === 1, `one pod has crashed: ${[...failed]}`);
    await roll(installation, load);
  }),
});

/** @type {Trial[]} */
export const trials = [
  {
    name: "image-chart",
    summary: "the chart scales an unedited image from three pods to five, rolls it, and returns to three with its history",
    install: { workload: "statefulset", runtime: "node" },
    async run(installation) {
      await checkHistory(installation, await withUsers(scaleAndRoll)(installation));
      await installation.source.helm("test", "chat");
    },
  },
  {
    name: "image-replay",
    summary: "an unedited image replays old events after the chart has scaled it to five pods and back, and has stopped all",
    install: { workload: "statefulset", runtime: "node", replay: ["event"] },
    async run(installation) {
      await checkReplay(installation, 0, "at first");
      await deploy(installation, { replicas: 5 });
      await checkReplay(installation, 1, "with five pods");
      await deploy(installation, { replicas: 3 });
      await checkReplay(installation, 2, "with three pods");
      await stopAndStart(installation);
      await checkReplay(installation, 3, "after a stop of all pods");
    },
  },
  {
    name: "image-read-only",
    summary: "a Deployment with a read-only root is refused --replay until it has a folder, and then keeps its history there",
    install: { workload: "deployment", runtime: "node", isReadOnly: true },
    run: addHistoryUnderReadOnlyRoot,
  },
  {
    name: "image-linger",
    summary: "a Deployment rolls with --linger: open games stay on their old pods, and new ones begin on the new version",
    install: { workload: "deployment", runtime: "node", lingerS: 1800, variables: { STARLING_WORKERS__ROUTE_BY: "query:game" } },
    run: finishGamesInRollout,
  },
  {
    name: "image-balance",
    summary: "with the chart's value balance, kubectl scale alone spreads the users of three pods over five",
    install: { workload: "statefulset", runtime: "node", balance: true },
    run(installation) {
      installation.userCount = BALANCED.users;
      return withUsers(scaleAndBalance)(installation);
    },
  },
  {
    name: "image-own",
    summary: "a Deployment scales an unedited image from three pods to five, rolls it, and returns to three",
    install: { workload: "deployment", runtime: "node" },
    run: withUsers(scaleAndRoll),
  },
  {
    name: "image-stops",
    summary: "a Deployment rolls pods that have no signal handler, call io.close() in it, and call process.exit()",
    install: { workload: "deployment", runtime: "node" },
    run: withUsers(rollEachKindOfStop),
  },
  broken("image-bad-chart", "statefulset", 2),
  broken("image-bad-own", "deployment", 3),
  {
    name: "image-python",
    summary: "the chart rolls an unedited Python image that runs as root",
    install: { workload: "statefulset", runtime: "python" },
    run: withUsers(roll),
  },
  {
    name: "image-musl",
    summary: "a Deployment rolls an unedited image without glibc",
    install: { workload: "deployment", runtime: "musl" },
    run: withUsers(roll),
  },
];
