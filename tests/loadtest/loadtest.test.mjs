// The load generator agrees with the server: a small run, judged by its own report.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { promisify } from "node:util";
import { connect, gets, join, received } from "../support/client.mjs";
import { loadtest } from "../support/loadtest.mjs";
import { onOneAndThree } from "../support/suite.mjs";

onOneAndThree("loadtest", (nodes, size) => {
  test("a broadcast to 60 members loses, repeats and reorders nothing, and the official client sees the same", async () => {
    const witness = await connect(nodes()[0].url);
    const seen = received(witness, "m");
    await join(witness, "loadtest");
    const load = ["--members", "60", "--publishers", String(size), "--rate", "40", "--duration", "3s"];
    const { steps: [step] } = await loadtest("run broadcast", nodes().map(({ url }) => url), load);
    assert.deepEqual([step.lost, step.duplicated, step.reordered, step.orders], [0, 0, 0, 1]);
    assert.equal(step.delivered, step.sent * 60);
    await gets(seen, step.sent);
    assert.equal(new Set(seen).size, step.sent);
  });

  test("clients that join while their room is published to see history and then live, without gap or repeat", async () => {
    const load = ["--clients", "30", "--rate", "500", "--seconds", "2", "--history", "20", "--live", "200"];
    const run = promisify(execFile)(process.env.LOADTEST_BIN, ["joins", "--target", new URL(nodes()[0].url).host, ...load]);
    const { stdout, stderr } = await run.catch((error) => error);
    // A shared machine may be too slow for the rate, and the run says so by its code; what was seen must be whole anyway.
    const { clients, whole, refused, failures } = JSON.parse(stdout || "{}");
    assert.deepEqual({ clients, whole, refused, failures }, { clients: 30, whole: 30, refused: 0, failures: [] }, stderr);
  });
});
