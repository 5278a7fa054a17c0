// Clients whose node is killed come back on another; where that cannot be whole, they are told so.

import assert from "node:assert/strict";
import { after, afterEach, before, describe, test } from "node:test";
import { ask, closeAll, connect, freshRoom, join, publish, range } from "../support/client.mjs";
import { startCluster } from "../support/cluster.mjs";
import { Guest, Way, whyAnew } from "../support/returning.mjs";
import { pause, until } from "../support/wait.mjs";

const WEBSOCKET = { transports: ["websocket"] };

/** Publishes as fast as answers come until told to stop; answers what was acked. */
function burst(socket, room) {
  const all = { acked: [], stop: false };
  const lane = async () => {
    for (let n = 0; !all.stop; n += 1) {
      const answer = await socket.timeout(8_000).emitWithAck("room:publish", { room, event: "m", args: [n], id: `${room}-${n}` });
      if (answer.ok) all.acked.push(n);
    }
  };
  all.done = lane();
  return all;
}

describe("recovery when nodes die, three processes", () => {
  let cluster;
  const ways = [];
  before(async () => {
    cluster = await startCluster(3);
  });
  afterEach(async () => {
    closeAll();
    ways.splice(0).forEach((way) => way.close());
    for (const node of cluster.nodes) if (node.end) await node.start();
    // Figures are a second old at most: one look may be at the time before.
    for (const _ of range(0, 2)) {
      await pause(1_200);
      await until(() => healthy(cluster.nodes), 20_000, () => "the cluster to be whole again");
    }
  });
  after(() => cluster?.stop());

  async function guestAt(node) {
    const way = await Way.to(node.url);
    const guest = await Guest.at(way.url, WEBSOCKET);
    ways.push(way);
    return { way, guest };
  }

  for (const round of range(0, Number(process.env.ROUNDS ?? 1))) {
    test(`kill -9 of the clients' node in a burst: all come back elsewhere with what they missed (${round + 1})`, async () => {
      const victim = cluster.nodes[round % 3];
      const rest = cluster.nodes.filter((node) => node !== victim);
      const speaker = await connect(rest[0].url, WEBSOCKET);
      const rooms = range(0, 4).map(freshRoom);
      const all = await Promise.all(range(0, 24).map(() => guestAt(victim)));
      for (const [at, { guest }] of all.entries()) await join(guest.socket, rooms[at % 4]);
      const bursts = rooms.map((room) => burst(speaker, room));
      await pause(300);
      all.forEach(({ way }, at) => way.turn(rest[at % 2].url));
      await victim.stop("SIGKILL");
      await Promise.all(all.map(({ guest }) => guest.connected(2, 15_000)));
      await pause(500);
      bursts.forEach((one) => (one.stop = true));
      await Promise.all(bursts.map((one) => one.done));
      for (const [at, { guest }] of all.entries()) {
        const back = guest.connects[1];
        const why = rest.flatMap((node) => node.log.filter((line) => line.includes("could not come back")));
        assert.deepEqual([back.recovered, back.id], [true, guest.connects[0].id], `client ${at}: ${why.join("; ")}`);
        const { acked } = bursts[at % 4];
        await until(() => guest.values("m").at(-1) >= acked.at(-1), 8_000, () => `${acked.at(-1)}, has ${guest.values("m").at(-1)}`);
        const values = guest.values("m");
        assert.deepEqual(values, range(values[0], values[0] + values.length), `client ${at}: each once, in order`);
      }
    });
  }

  test("owner and replica of a room die together: whoever was in it begins anew", async () => {
    const all = await Promise.all(range(0, 14).map(() => guestAt(cluster.nodes[0])));
    const room = freshRoom();
    for (const { guest } of all) await join(guest.socket, room);
    const speaker = await connect(cluster.nodes[0].url, WEBSOCKET);
    await publish(speaker, room, "m", [0]);
    const seats = await (await fetch(`${cluster.nodes[0].admin}/api/rooms/${encodeURIComponent(room)}`)).json();
    const dead = cluster.nodes.filter(({ name }) => [seats.owner, seats.replica].includes(name));
    assert.equal(dead.length, 2, JSON.stringify(seats));
    const alive = cluster.nodes.find((node) => !dead.includes(node));
    all.forEach(({ way }) => way.turn(dead[0].url));
    await Promise.all(dead.map((node) => node.stop("SIGKILL")));
    all.forEach(({ way }) => way.cut());
    // Alone, the third goes on with everything; before that it would say that it cannot reach the others.
    const survivor = await connect(alive.url, WEBSOCKET);
    const goesOn = async () => (await ask(survivor, "room:publish", { room, event: "m", args: [1] })).ok;
    await until(goesOn, 30_000, () => `${alive.name} to go on alone`);
    all.forEach(({ way }) => way.turn(alive.url));
    const why = [];
    for (const { guest } of all) {
      const back = await guest.connected(2, 30_000);
      assert.equal(back.recovered, false);
      why.push(await whyAnew([alive], back.id));
    }
    // Records are held like rooms: some died with the same two nodes, hardly all.
    assert.ok(why.includes("lineage"), why.join());
  });
});

async function healthy(nodes) {
  const reports = await Promise.all(nodes.map((node) => node.cluster().catch(() => ({ members: [] }))));
  const owned = await Promise.all(nodes.map((node) => node.metric("starling_slots_single_copy").catch(() => 1)));
  const whole = (report) => report.members.filter(({ state }) => state === "alive").length === nodes.length;
  return reports.every(whole) && owned.every((count) => count === 0);
}
