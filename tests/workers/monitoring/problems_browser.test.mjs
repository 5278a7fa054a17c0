// Tests how `starling status`, the console and the metric `starling_problems` show a node's problems: for each case in
// `node/src/api/status/problems/table.json`, and for real faults.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { readFileSync, rmSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { chromium } from "playwright-core";
import { saved } from "../../support/scratch.mjs";
import { Application, server } from "../start/harness.mjs";

const TABLE = JSON.parse(readFileSync(new URL("../../../node/src/api/status/problems/table.json", import.meta.url), "utf8"));

let browser;
before(async () => (browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args: ["--no-sandbox"] })));
after(() => browser?.close());

const adminOf = (app) => app.admin[1];
const statusOf = (app, ...flags) => app.command(["status", ...app.admin, ...flags]);
const problemsOf = async (app) => (await (await fetch(`${adminOf(app)}/api/status`)).json()).problems;

/** The values of `starling_problems`, by kind. */
async function metricOf(app) {
  const text = await (await fetch(`${adminOf(app)}/metrics`)).text();
  return Object.fromEntries([...text.matchAll(/^starling_problems{kind="(\w+)"} (\d+)$/gm)].map(([, kind, value]) => [kind, Number(value)]));
}

async function newPage(t) {
  const page = await browser.newPage();
  t.after(() => page.close());
  page.setDefaultTimeout(60_000);
  return page;
}

/** The failures and the warnings that `starling status` prints. */
function readStatus({ code, output }) {
  const verdict = output.trimEnd().split("\n").at(-1);
  assert.equal(code, verdict === "HEALTHY" ? 0 : 4, output);
  const warnings = [...output.matchAll(/^warning: (.*?)(?: \(\d+ s ago\))?$/gm)].map(([, text]) => text);
  return { healthy: code === 0, failures: verdict.replace(/^HEALTHY$|^DEGRADED: /, ""), warnings };
}

/** The failures and the warnings that the console shows. */
async function readConsole(page) {
  const verdict = await page.locator("#verdict", { hasText: /^(Healthy|Degraded)/ }).textContent();
  const lines = await page.locator("#problems li").allTextContents();
  const of = (severity) => lines.flatMap((line) => new RegExp(`^${severity}(?: at [\\d:]+)?: (.*)\\.$`).exec(line)?.[1] ?? []);
  return { healthy: verdict.startsWith("Healthy"), failures: of("Failure").join("; "), warnings: of("Warning") };
}

test("status and the console report the same for each test case, and the cases cover every kind of problem", async (t) => {
  const app = await Application.create(t);
  app.write("server.js", server());
  await app.start(["node", "server.js"]).serving();
  const kinds = new Set(TABLE.flatMap(({ problems }) => problems.map(({ kind }) => kind)));
  assert.deepEqual(kinds, new Set(Object.keys(await metricOf(app))));

  // `node/src/api/status/problems/tests.rs` checks that the node finds the problems of each case in `TABLE`. So this
  // test mocks `/api/status`, and checks only how they are shown.
  const real = await (await fetch(`${adminOf(app)}/api/status`)).json();
  let json = real;
  const mock = createServer((_, response) => response.end(JSON.stringify(json))).listen(0, "127.0.0.1");
  t.after(() => mock.close());
  await once(mock, "listening");
  const page = await newPage(t);
  await page.route("**/api/status*", (route) => route.fulfill({ json }));
  await page.goto(adminOf(app));
  const refresh = () => page.evaluate(() => {
    document.getElementById("verdict").textContent = "";
    document.dispatchEvent(new Event("visibilitychange"));
  });
  for (const { name, problems } of TABLE) {
    const texts = (wanted) => problems.filter(({ severity }) => severity === wanted).map(({ text }) => text.replaceAll("\x1b", "\\u001b"));
    const expected = { healthy: texts("failure").length === 0, failures: texts("failure").join("; "), warnings: texts("warning") };
    json = { ...real, healthy: expected.healthy, problems };
    const [status] = await Promise.all([app.command(["status", "--admin", `http://127.0.0.1:${mock.address().port}`]), refresh()]);
    assert.deepEqual(readStatus(status), expected, name);
    assert.deepEqual(await readConsole(page), expected, name);
  }
});

test("an instance reports a peer's crash loop and second Socket.IO server, and stays ready", async (t) => {
  const apps = [await Application.create(t), await Application.create(t), await Application.create(t)];
  const [[first, , faulty], mesh] = [apps, ({ port }) => `127.0.0.1:${port + 2}`];
  const cluster = { STARLING_CLUSTER: apps.map(mesh).join(), STARLING_SECRET: randomBytes(32).toString("hex") };
  const source = server(`
    if (fs.existsSync("broken")) process.exit(1);
    if (fs.existsSync("further")) require("socket.io")(http, { path: "/sockets/chat" });
    app.get("/crash", (_, response) => response.end(() => process.exit(1)));`);
  faulty.write("further", "");
  for (const [index, app] of apps.entries()) {
    app.write("server.js", source);
    const own = { STARLING_CLUSTER__MESH_LISTEN: mesh(app), STARLING_CLUSTER__NODE: `chat-${"abc"[index]}` };
    app.start(["--local-server", "/sockets/chat", "node", "server.js"], { ...cluster, ...own });
  }
  await Promise.all(apps.map((app) => app.serving()));

  await first.until(async () => (await problemsOf(first)).map(({ kind, node }) => `${kind} ${node}`).join() === "further_server chat-c");
  await first.until(async () => /^warning: the further Socket.IO server at \/sockets\/chat .*sticky sessions.*\(on chat-c\)\nHEALTHY\n$/m.test((await statusOf(first)).output));

  faulty.write("broken", "");
  rmSync(join(faulty.folder, "further"));
  await faulty.page("/crash");
  await first.until(async () => (await problemsOf(first)).some(({ text }) => text.endsWith("keeps crashing (on chat-c)")));
  const { code, output } = await statusOf(first);
  assert.equal(code, 4);
  assert.match(output, /^DEGRADED: a process of the application keeps crashing \(on chat-c\)/m);
  assert.deepEqual(await Promise.all(apps.map(async (app) => (await fetch(`${adminOf(app)}/readyz`)).status)), [200, 200, 503]);
  await faulty.until(async () => (await metricOf(faulty)).application_down === 1);
  await first.until(async () => (await metricOf(first)).worker_crash > 0);
  assert.equal((await metricOf(first)).application_down, 0);

  const page = await newPage(t);
  await page.goto(adminOf(first));
  await page.waitForSelector('#problems >> text=keeps crashing (on chat-c)');
  await page.waitForSelector('#nodes tr:has-text("chat-c") .warn:text-is("degraded")');
  await page.waitForSelector('#nodes tr:has-text("chat-b") .good:text-is("alive")');
  assert.equal(await page.textContent("#verdict"), "Degraded");

  // The version that now starts has no second Socket.IO server, so that warning must disappear.
  rmSync(join(faulty.folder, "broken"));
  await page.waitForSelector("#verdict >> text=/^Healthy, \\d warning/");
  const kinds = (await problemsOf(first)).map(({ kind }) => kind);
  assert.ok(kinds.includes("worker_crash") && !kinds.includes("further_server"), `${kinds}`);
});

test("a bridge that has never connected is a failure, and the instance stays ready", async (t) => {
  const app = await Application.create(t);
  app.write("server.js", server());
  const settings = saved(`bridge.redis.url = "redis://127.0.0.1:${app.port + 3}"`);
  await app.start(["--config", settings, "node", "server.js"]).serving();
  await app.until(async () => (await metricOf(app)).bridge_down === 1);
  await app.until(async () => (await fetch(`${adminOf(app)}/readyz`)).ok);
  const page = await newPage(t);
  await page.goto(adminOf(app));
  for (const { healthy, failures } of [readStatus(await statusOf(app)), await readConsole(page)]) {
    assert.equal(healthy, false);
    assert.match(failures, /^the bridge has no connection to Redis: /);
  }
  const { findings } = JSON.parse((await app.command(["doctor", "--json"])).output);
  assert.ok(findings.some(({ state, found }) => state === "fail" && found.includes("no connection to Redis")), JSON.stringify(findings));
  assert.deepEqual(JSON.parse((await app.command(["top", "--json", ...app.admin])).output).problems.map(({ kind }) => kind), ["bridge_down"]);
});
