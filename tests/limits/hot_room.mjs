// `cargo xtask hot-room`: one room says all that three processes can take, and quiet rooms beside it, judged from outside.
//
// First on the lines of this machine, then with a slow line between the room's owner and the node that only has members in it. Exits 0
// when nothing was lost or refused, no lane overflowed, and the quiet rooms were served in time.

import assert from "node:assert/strict";
import { freshRoom } from "../support/client.mjs";
import { startCluster, starling } from "../support/cluster.mjs";
import { partsOf } from "../support/frames.mjs";
import { loadtest } from "../support/loadtest.mjs";
import { tryOn } from "../support/trial.mjs";
import { pause } from "../support/wait.mjs";

/** Bytes a second of the slow line. */
const SLOW = 4_000_000;
/** A message waits this long for a slow node. With 3,000 in flight, a room that carries under 1,000 a second exceeds it. */
const WAIT_MAX_MS = 3_000;
/**
 * Within this the quiet rooms have 99 of 100 messages. The slow line needs a quarter of a second for what a hot room may have in a lane, and
 * a message crosses it up to three times: to its owner, as its replica's ack, and to its members.
 */
const QUIET_P99_MS = 750;
/** Three publishers with a megabyte and a half on its way each: together twice what a lane holds, and three times a room's history. */
const HOT = ["--members", "30", "--publishers", "3", "--outstanding", "1000", "--payload", "1500", "--duration", "11s"];
const QUIET = ["--members", "192", "--rooms", "64", "--rate", "200", "--duration", "8s"];
/** What is wrong is said here, with the figures. */
const LENIENT = ["lost", "refused", "orders", "disconnects"].flatMap((figure) => ["--expect", `${figure}<1000000000`]);

for (const rate of [undefined, SLOW]) {
  console.log(rate ? `a line of ${rate / 1e6} MB/s to one node` : "the lines of this machine");
  await tryOn(await startCluster(3, [], {}, starling(), rate && 1), (cluster) => trial(cluster, rate));
}
if (!process.exitCode) console.log("every promise held");

async function trial({ nodes, lines }, rate) {
  const run = async (room, load) => {
    const report = await loadtest("run broadcast", nodes.map(({ url }) => url), ["--room", room, ...load, ...LENIENT]);
    return report.steps[0];
  };
  const room = freshRoom();
  const { owner, idle } = await partsOf(nodes, room);
  if (rate) {
    const [one, other] = [owner, idle].map((node) => lines[nodes.indexOf(node)]);
    one.set({ rate, only: other.target });
    other.set({ rate, only: one.target });
  }
  const alone = await run("quiet", QUIET);
  const [hot, quiet] = await Promise.all([run(room, HOT), pause(1_500).then(() => run("quiet", QUIET))]);
  const overflows = await Promise.all(nodes.map((node) => node.metric("starling_mesh_lane_refused_total")));
  const p99 = (step) => Math.round(step.latency.deliver.p99_ms);
  const silent = (step) => step.lost - step.lost_announced;
  const losses = (step) => `${silent(step)} lost silently, ${step.lost_announced} in ${step.gaps} announced gaps, ${step.refused} refused`;
  console.log(`  hot room: ${Math.round(hot.accepted / hot.seconds)} messages/s, slowest ack ${Math.round(hot.latency.publish.max_ms)} ms, ${losses(hot)}`);
  console.log(`  64 quiet rooms: p99 ${p99(quiet)} ms beside it, ${p99(alone)} ms alone, ${losses(quiet)}`);
  console.log(`  frames that found a lane full: ${overflows.join(", ")}`);
  assert.deepEqual([hot, quiet].map(silent), [0, 0], "deliveries were lost without room:gap");
  const isTooSlow = hot.latency.publish.max_ms >= WAIT_MAX_MS;
  if (isTooSlow) console.log(`  messages waited for more than ${WAIT_MAX_MS} ms, after which gaps are expected; is the machine busy?`);
  for (const { sent, lost, refused, disconnects, orders } of [hot, quiet]) {
    assert.ok(sent > 1_000, `only ${sent} messages were sent`);
    assert.deepEqual({ lost, refused, disconnects, orders }, { lost: 0, refused: 0, disconnects: 0, orders: 1 });
  }
  assert.deepEqual(overflows, [0, 0, 0], "lanes overflowed");
  assert.ok(p99(quiet) <= QUIET_P99_MS, `the quiet rooms waited for more than ${QUIET_P99_MS} ms`);
}
