// The events `online` and `offline`.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import * as harness from "../../support/workers/harness.mjs";
import { SETTINGS, signIn, startOffice } from "../../support/workers/users.mjs";

const { eventually } = harness;

describe("online and offline", () => {
  const nodes = harness.sharedNodes(3, SETTINGS);
  /** The users of earlier tests go offline during later ones. */
  const of = (statuses, user) => statuses.flatMap((text) => (text.startsWith(`${user} `) ? text.split(" ")[1] : []));

  test("tabs, a reload, a deploy and a node's restart cause no event", async () => {
    // An event is repeated if it is on its way while the nodes still divide the users among them.
    await harness.healed(nodes);
    const statuses = [];
    const old = await startOffice(nodes, { statuses });
    const users = harness.range(9).map((n) => `u${n}`);
    const tabs = await Promise.all(
      [...users, "u0", "last"].map(async (user, n) => {
        const tab = await signIn(nodes[n % 3], user, { reconnection: true });
        tab.io.on("reconnect_attempt", () => (tab.io.uri = nodes[++n % 3].url));
        return tab;
      }),
    );
    await eventually(() => statuses.length === 10);
    tabs.shift().disconnect();
    await harness.next(tabs[0].disconnect().connect(), "connect");
    await startOffice(nodes, { statuses });
    await old.starling.close({ window: 0 });
    await harness.healed(nodes);
    await nodes[1].stop();
    await nodes[1].start();
    await eventually(() => tabs.every((tab) => tab.connected));
    // An event of the others would come before this one.
    tabs.at(-1).disconnect();
    await eventually(() => statuses.includes("last offline"));
    assert.deepEqual(statuses.toSorted(), ["last offline", ...["last", ...users].map((user) => `${user} online`)]);
  });

  test("an event is repeated after its handler has thrown, also in a job", async () => {
    await startOffice(nodes);
    const job = await harness.startWorker(nodes, undefined, { serveClients: undefined });
    let calls = 0;
    job.starling.on("online", async ({ user }) => {
      if (user === "ann" && ++calls === 1) throw new Error("the database is down");
    });
    await signIn(nodes[0], "ann");
    await eventually(() => calls === 2);
    const [failure] = job.warnings.filter(({ code }) => code === "handler_failed");
    assert.deepEqual([failure.cause.message, job.io.engine.clientsCount], ["the database is down", 0]);
  });

  test("an event whose worker is killed in its handler goes to another", async () => {
    const stalling = await harness.startProcess(nodes, "stalling", { serveClients: false, stallsOnline: true });
    const { starling } = await startOffice(nodes);
    await signIn(nodes[0], "bob");
    await eventually(() => stalling.output.includes("online: bob"));
    const online = [];
    starling.on("online", ({ user }) => online.push(user));
    stalling.kill("SIGKILL");
    await eventually(() => online.includes("bob"));
  });

  test("offline comes after a node's crash, and after a time without workers", async () => {
    await harness.healed(nodes);
    const statuses = [];
    const old = await startOffice(nodes, { statuses, resume: true });
    const users = ["cyd", "dee", "eve"];
    const tabs = await Promise.all(users.map((user, n) => signIn(nodes[n], user)));
    await eventually(() => users.every((user) => of(statuses, user).length > 0));
    await old.starling.close({ window: 0 });
    tabs[0].disconnect();
    await nodes[2].stop("SIGKILL");
    await startOffice(nodes.slice(0, 2), { statuses, resume: true });
    await eventually(() => ["cyd", "eve"].every((user) => of(statuses, user).at(-1) === "offline"));
    assert.ok(tabs[1].connected && !of(statuses, "dee").includes("offline"));
  });
});
