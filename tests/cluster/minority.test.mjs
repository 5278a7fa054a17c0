// Several nodes die: who is left may be told to take nothing, and whatever the last to die knew is there when all are back.

import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { ask, closeAll, connect, done, freshRoom, join, publish } from "../support/client.mjs";
import { startCluster } from "../support/cluster.mjs";
import { pause, until } from "../support/wait.mjs";

/** Silence, votes that nobody gives, a new view: each takes some seconds. */
const WAIT_MS = 40_000;

describe("three nodes of which the smaller side takes nothing", () => {
  let cluster;
  let nodes;

  before(async () => {
    cluster = await startCluster(3, [], { STARLING_CLUSTER__MINORITY: "read_only" });
    ({ nodes } = cluster);
  });
  after(async () => {
    closeAll();
    await cluster?.stop();
  });

  /** Publishes until the answer is this one; `undefined` = it was taken. */
  const answers = async (socket, room, code) => {
    let last;
    const same = async () => {
      last = await ask(socket, "room:publish", { room, event: "m", args: ["again"] }).catch((error) => ({ code: error.message }));
      return last.code === code;
    };
    await until(same, WAIT_MS, () => `${code}, and not ${JSON.stringify(last)}`);
  };
  const isWhole = async (node) =>
    (await node.cluster()).members.filter(({ state }) => state === "alive").length === 3 &&
    (await node.metric("starling_slots_single_copy")) === 0;
  const whole = () =>
    until(async () => (await Promise.all(nodes.map(isWhole))).every(Boolean), WAIT_MS, () => "a whole cluster");
  const texts = async (socket, room) => (await done(socket, "room:history", { room })).items.map((item) => item.args[0]);

  test("the last of them refuses publishes, is read, and takes them again when another is back", async () => {
    const [socket, room] = [await connect(nodes[0].url), freshRoom()];
    await join(socket, room);
    await publish(socket, room, "m", ["together"]);
    await nodes[2].stop("SIGKILL");
    await answers(socket, room, undefined);
    // Until the second copy is made again.
    const single = () => Promise.all([nodes[0], nodes[1]].map((node) => node.metric("starling_slots_single_copy")));
    await pause(2_000);
    await until(async () => (await single()).every((count) => count === 0), WAIT_MS, () => "two copies");
    await nodes[1].stop("SIGKILL");
    await answers(socket, room, "no_quorum");
    assert.equal((await texts(socket, room))[0], "together");
    await nodes[1].start();
    await answers(socket, room, undefined);
    await nodes[2].start();
  });

  test("what was acknowledged after one was killed is there when all were killed and came back", async () => {
    const rooms = Array.from({ length: 12 }, freshRoom);
    await whole();
    const socket = await connect(nodes[1].url);
    for (const room of rooms) await publish(socket, room, "m", ["early"]);
    await pause(3_000);
    await whole();
    await nodes[0].stop("SIGKILL");
    for (const room of rooms) await answers(socket, room, undefined);
    for (const room of rooms) await publish(socket, room, "m", ["late"]);
    await pause(1_000);
    await Promise.all([nodes[1].stop("SIGKILL"), nodes[2].stop("SIGKILL")]);
    await Promise.all(nodes.map((node) => node.start()));
    const back = await connect(nodes[0].url);
    for (const room of rooms) {
      const has = async () => {
        const found = await texts(back, room).catch(() => []);
        return found.filter((text) => text !== "again").join() === "early,late";
      };
      await until(has, WAIT_MS, () => `${room} to have all`);
    }
  });
});
