// The console in Chromium: under `starling start`, on three instances, and on a cluster with keys.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { chmodSync } from "node:fs";
import { after, before, describe, test } from "node:test";
import { chromium } from "playwright-core";
import { faint, tabTo, unnamed } from "../../support/look.mjs";
import { saved } from "../../support/scratch.mjs";
import { connect, sharedNodes, startWorker } from "../../support/workers/harness.mjs";
import { Application, server } from "../start/harness.mjs";
import { clusterOf } from "../start/service.mjs";

const MARKUP = "<img src=x onerror=alert(1)>";

/** @type {import("playwright-core").Browser} */
let browser;
before(async () => (browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args: ["--no-sandbox"] })));
after(() => browser?.close());

/** Three instances with ten clients each. They start first, because one test needs them to have run for a minute. */
const instances = [];
const HANDLERS = `io.on("connection", (socket) => {
  socket.join("user:" + socket.handshake.auth.user);
  socket.on("tick", () => {}).on("say", () => io.to("user:steady").emit("said", "hello")).on("kick", (closes) => socket.disconnect(closes));
  socket.on("work", (ack) => { for (const end = Date.now() + 20; Date.now() < end; ); ack(); });
}).use((socket, next) => next(socket.handshake.auth.user === "banned" ? new Error("banned") : undefined));`;
let ticker, tickingSince;
before(async () => {
  for (let count = 0; count < 3; count++) instances.push(await Application.create());
  const meshOf = (app) => clusterOf(app).STARLING_CLUSTER;
  const cluster = { ...clusterOf(instances[0]), STARLING_CLUSTER: instances.map(meshOf).join() };
  await Promise.all(instances.map((app) => {
    app.write("server.js", server(HANDLERS));
    return app.start(["--replay", "said", "node", "server.js"], { ...cluster, STARLING_CLUSTER__MESH_LISTEN: meshOf(app) }).serving();
  }));
  const clients = instances.flatMap((app) => Array.from({ length: 10 }, () => app.client({ reconnection: false, auth: { user: "steady" } })));
  await instances[0].until(() => clients.every((client) => client.connected));
  clients[0].emit("say");
  tickingSince = Date.now();
  let ticks = 0;
  ticker = setInterval(() => {
    for (; ticks < (Date.now() - tickingSince) / 200; ticks++) clients[0].emit("tick");
  }, 50);
});
after(() => Promise.all([clearInterval(ticker), ...instances.map((app) => app.kill())]));

/**
 * `faults` collects script errors, violations of the content policy, and requests other than a GET from the same node.
 * @param {import("node:test").TestContext} context
 * @param {string} url
 */
async function open(context, url, options = {}) {
  const [page, faults] = [await browser.newPage(options), []];
  context.after(() => page.close());
  page.setDefaultTimeout(60_000);
  page.on("pageerror", (error) => faults.push(error));
  page.on("console", (message) => /Content.Security.Policy/.test(message.text()) && faults.push(message.text()));
  page.on("request", (request) => (request.method() === "GET" && request.url().startsWith(new URL(url).origin)) || faults.push(request.url()));
  await page.goto(url);
  return { page, faults };
}

/** @param {import("playwright-core").Page} page */
async function assertLegible(page) {
  for (const [colorScheme, width] of [["dark", 360], ["light", 1280]]) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize({ width, height: 800 });
    assert.deepEqual([await faint(page), await unnamed(page)], [[], []]);
    await page.waitForFunction((width) => document.documentElement.scrollWidth === width, width);
  }
}

test("the console marks replayed events, and warns of a configured name only if it resembles an event that clients get", async (context) => {
  const app = await Application.create(context);
  app.write("server.js", server(`io.on("connection", () => io.emit("chat message", "hello") && io.emit("newScore", 1));`));
  const settings = saved(`store.kind = "memory"\nreplay.events = ["chat message", "${MARKUP}"]\nreplay.retain = ["new_score"]`);
  await app.start(["--config", settings, "node", "server.js"]).serving();
  const { page, faults } = await open(context, app.output.match(/the console is at (\S+)/)[1]);
  app.client();
  await page.waitForSelector('#events tr:has-text("chat message") .good:text-is("replayed")');
  await page.waitForSelector(`#events tr:has-text("${MARKUP}") .fault:not(.warn):text-is("replayed, none sent yet")`);
  await page.waitForSelector('#events tr:has-text("new_score") .warn >> text=retained, but clients get "newScore"');
  assert.ok(await page.locator("#routing").isHidden(), "there are no routing rules");
  await assertLegible(page);
  assert.deepEqual(faults, []);
});

test("with routing rules it shows their matches, each worker's keys, and a socket's move", async (context) => {
  const app = await Application.create(context);
  app.write("server.js", server(`io.on("connection", (socket) => socket.on("join", (game, ack) => ack(process.pid, socket.join(game))));`));
  await app.start(["--workers", "2", "--route-by", "event:join[0]", "--route-by", `emit:${MARKUP}[0]`, "node", "server.js"]).serving(2);
  const first = await app.client().emitWithAck("join", "chess");
  const bob = app.client();
  assert.notEqual(await bob.emitWithAck("join", "go"), first);
  assert.equal(await bob.emitWithAck("join", "chess"), first);

  const { page, faults } = await open(context, app.admin[1]);
  await page.getByText("Moves: 1 done, 0 refused, 0 failed. Dropped rooms: 1").waitFor();
  assert.deepEqual(await page.locator("#rules td").allTextContents(), ["event:join[0]", "3", `emit:${MARKUP}[0]`, "0"]);
  for (const counts of [/\t1\t0\t0$/, /\t0\t1\t0$/]) {
    await app.until(async () => (await page.locator("#keys tbody tr").allInnerTexts()).some((row) => counts.test(row)));
  }
  await assertLegible(page);

  await page.goto(`${app.admin[1]}/#search=${bob.id}`);
  await page.locator("#timeline li", { hasText: /Moved.*to the worker .*, which has its key/ }).waitFor();
  assert.deepEqual(faults, []);
});

test("under starling start it shows a slow handler, a deploy, a timeline and a crash, by keyboard", async (context) => {
  const app = await Application.create(context);
  const handler = `async (ack) => ack(await require("timers/promises").setTimeout(200))`;
  app.write("server.js", server(`io.on("connection", (socket) => socket.on("save", ${handler}).on("open", (file) => file.name));`));
  await app.start(["node", "server.js"]).serving();
  const [, url] = app.output.match(/the console is at (\S+)/);
  const { page, faults } = await open(context, url);
  await page.waitForSelector("#events >> text=No events in this period");

  const client = app.client();
  await client.emitWithAck("save");
  const { id } = client;
  await page.waitForSelector('#events tr:has-text("save") td:nth-child(6) :is(.warn, .bad)');
  await page.waitForSelector('[aria-label="Clients"] strong:text-is("1")');
  await page.waitForSelector("#workers >> text=active");
  await tabTo(page, '[aria-label="Clients"]');
  await page.keyboard.press("ArrowLeft");
  await page.waitForSelector('[aria-label="Events per second"] >> text=/^at \\d/');
  await tabTo(page, "#events th button");
  await page.keyboard.press("Enter");
  await page.waitForSelector('#events tr:last-child:has-text("save")');

  await app.deploy("restart");
  await page.waitForSelector("#deploys >> text=restart");
  await page.waitForSelector('[aria-label="Disconnects"] strong:text-matches("^[1-9]")');
  await assertLegible(page);

  await page.keyboard.type(`/${id}\n`);
  await page.waitForSelector("#timeline >> text=Connected");
  await page.waitForSelector("#timeline >> text=deploy");
  await assertLegible(page);

  await page.click("#to-overview");
  await page.waitForSelector('#verdict:text-is("Healthy")');
  client.emit("svae");
  await page.waitForSelector('#unhandled >> text=the event "svae" has no handler');
  await page.waitForSelector("#events >> text=no handler: 1");
  client.emit("open");
  await page.waitForSelector('#problems >> text=crashed after an uncaught TypeError in the handler of "open"');
  await page.waitForSelector('#events tr:has-text("open") >> text=failed: 1');
  await page.waitForSelector('[aria-label="Disconnects"] >> text=Worker crashed');
  await page.waitForSelector("#workers >> text=active");
  await page.waitForSelector("#verdict >> text=/^Healthy, \\d warning/");
  await assertLegible(page);

  const { page: foreign } = await open(context, app.url);
  await assert.rejects(foreign.evaluate((url) => fetch(`${url}api/events`), url), /Failed to fetch/);
  await app.kill();
  await page.waitForSelector('#verdict:text-is("Offline")');
  assert.deepEqual(faults, []);
});

test("without its key, and after a restart of the node, it names the command that prints the link", async (context) => {
  const app = await Application.create(context);
  app.write("server.js", server());
  const start = (count) => app.start(["node", "server.js"], { STARLING_SERVER__ADMIN_LISTEN: undefined, STARLING_ADMIN__OPEN: undefined }).serving(count);
  const link = async () => (await app.command(["console"], { variables: { XDG_STATE_HOME: `${app.folder}-state` } })).output.trim();
  await start(1);
  const first = await link();
  const { page, faults } = await open(context, new URL(first).origin);
  await page.waitForSelector("#sign-in >> text=starling console");
  assert.doesNotMatch(await page.innerText("#sign-in"), /admin\.keys/);
  await assertLegible(page);
  await page.fill("#key", first);
  await page.keyboard.press("Enter");
  await page.waitForSelector("#workers >> text=active");
  assert.deepEqual(faults, []);

  await app.stop();
  await page.waitForSelector("#problems >> text=starling console");
  assert.doesNotMatch(await page.innerText("#problems"), /keeps trying/);
  await start(2);
  await page.goto(await link());
  await page.waitForSelector("#workers >> text=active");
});

describe("on a cluster with keys", () => {
  const keys = { read: randomBytes(32).toString("hex"), worker: randomBytes(32).toString("hex") };
  const tables = Object.entries(keys).map(([role, key]) => {
    const file = saved(key);
    chmodSync(file, 0o600);
    return `[[admin.keys]]\nrole = "${role}"\nkey_file = "${file}"\n`;
  });
  const nodes = sharedNodes(2, tables.join(""), keys.read);

  test("a link with a key opens it, and the key leaves the address bar", async (context) => {
    const { page } = await open(context, `${nodes[0].admin}/#key=${keys.read}`);
    await page.waitForSelector("text=Activity");
    assert.equal(page.url(), `${nodes[0].admin}/`);
  });

  test("it requires a key, shows another node's clients as text, and names a missing node", async (context) => {
    const { io, starling } = await startWorker(nodes, undefined, { key: keys.worker, name: MARKUP });
    io.on("connection", (socket) => starling.identify(socket.on(MARKUP, () => {}), MARKUP));
    const { page, faults } = await open(context, nodes[0].admin);
    await page.waitForSelector("#sign-in >> text=admin.keys");
    assert.doesNotMatch(await page.innerText("#sign-in"), /starling console/);
    for (const [key, shown] of [["wrong", "does not accept this key"], [keys.worker, "needs a key with the role read"], [keys.read, "Activity"]]) {
      await page.fill("#key", key);
      await page.keyboard.press("Enter");
      await page.waitForSelector(`text=${shown}`);
    }
    (await connect(nodes[1])).emit(MARKUP);
    await page.waitForSelector('[aria-label="Clients"] strong:text-is("1")');
    for (const table of ["#events", "#workers"]) await page.waitForSelector(`${table} >> text=${MARKUP}`);
    await page.click("#to-connections");
    await page.click(`#matches a >> text=${MARKUP}`);
    await page.waitForSelector(`#identity >> text=${MARKUP}`);
    assert.equal(await page.locator("main img").count(), 0);

    await starling.close({ window: 0 });
    await nodes[1].stop("SIGKILL");
    await page.click("#to-overview");
    await page.waitForSelector(`#problems >> text=lacks the data of ${nodes[1].name}`);
    assert.deepEqual(faults, []);
  });
});

describe("on three instances", () => {
  const chart = (title) => `.chart[aria-label="${title}"]`;
  const legend = (title, label, value) => `${chart(title)} li:has-text("${label}") span:text-is("${value}")`;
  const visit = (context, options) => open(context, instances[0].admin[1], options);

  /** Selects each point of a chart by keyboard, and resolves to the totals that its heading shows, newest first. */
  const headlines = (page, title) => page.locator(chart(title)).evaluate(async (card) => {
    const seen = new Map();
    for (let size = -1; size < seen.size; ) {
      size = seen.size;
      card.dispatchEvent(new KeyboardEvent("keydown", { key: "ArrowLeft" }));
      await Promise.resolve();
      seen.set(card.querySelector("p .quiet").textContent, parseFloat(card.querySelector("strong").textContent));
    }
    card.dispatchEvent(new KeyboardEvent("keydown", { key: "Escape" }));
    return [...seen.values()];
  });

  /** Connects a client to the second instance, and resolves when the server has disconnected it. */
  async function kicked(user, { closes = false, ...options } = {}) {
    const client = instances[1].client({ auth: { user }, ...options });
    await instances[1].until(() => client.connected);
    const { id } = client;
    client.emit("kick", closes);
    await instances[1].until(() => client.seen.disconnect.includes("io server disconnect"));
    return id;
  }

  test("a disconnect or a refusal by the application is not counted as a client that left", async (context) => {
    const { page } = await visit(context);
    await Promise.all([kicked("a"), kicked("b", { closes: true }), kicked("c", { transports: ["polling"] })]);
    instances[1].client({ auth: { user: "banned" } });
    const leaving = instances[1].client().on("connect", () => leaving.disconnect());
    await page.waitForSelector(`${chart("Disconnects")} strong:text-is("5")`);
    await page.waitForSelector(legend("Disconnects", "Closed by the application", 4));
    await page.waitForSelector(legend("Disconnects", "Client left", 1));
  });

  test("a search by local time, or from a point of a chart, finds a disconnect", async (context) => {
    const timezoneId = "Asia/Kolkata";
    const { page, faults } = await visit(context, { timezoneId });
    const id = await kicked("ann");
    const time = Date.now();
    const local = (ms) => new Date(ms).toLocaleTimeString("en-GB", { timeZone: timezoneId });
    const row = `#matches tr:has-text("${id}"):has-text("Disconnected")`;
    const search = (text) => page.fill("#search", text).then(() => page.keyboard.press("Enter"));

    await page.waitForSelector(legend("Disconnects", "Closed by the application", 5));
    const plot = page.locator(`${chart("Disconnects")} .u-over`);
    await plot.click({ position: { x: (await plot.boundingBox()).width - 2, y: 50 } });
    await page.waitForSelector(row);
    assert.equal(await page.inputValue("#within"), "10");
    await assertLegible(page);

    await search(local(time - 3_600_000).slice(0, 5));
    await page.waitForSelector("#matches >> text=has been recorded at that time");
    await search(local(time).slice(0, 5));
    await page.waitForSelector(row);
    await page.fill("#at", local(time - 600_000));
    await page.keyboard.press("Enter");
    await page.waitForSelector(row, { state: "detached" });
    await search(`user:ann ${local(time)}`);
    await page.waitForSelector(`#identity >> text=${id}`);
    assert.deepEqual(faults, []);

    const trace = async (...flags) => (await instances[0].command(["trace", ...instances[0].admin, ...flags])).output;
    const utc = (ms) => new Date(ms).toISOString().slice(11, 19);
    assert.match(await trace("--around", utc(time)), new RegExp(`^-- since .* until .*disconnect +by the application.*${id}`, "s"));
    assert.ok((await trace("--since", utc(time - 5000), "--until", utc(time + 60_000))).includes(id));
    assert.ok(!(await trace("--until", new Date(tickingSince).toISOString())).includes(id));
  });

  test("handlers of 20 ms that keep a process busy show as a saturated event loop", async (context) => {
    const { page } = await visit(context);
    const client = instances[1].client();
    const work = () => client.emit("work", work);
    for (let count = 0; count < 20; count++) work();
    await page.waitForSelector(`${chart("Event loop utilization")} strong:text-matches("^(9.|100) %")`);
    client.disconnect();
    await page.waitForSelector(`${chart("Event loop utilization")} strong:text-matches("^[1-4]?. %")`);
    const metrics = await (await fetch(`${instances[0].admin[1]}/metrics`)).text();
    assert.ok([...metrics.matchAll(/^starling_worker_busy_seconds_total.* (\S+)$/gm)].some(([, seconds]) => seconds > 1), metrics);
  });

  test("the charts keep the earlier data of a killed instance", async (context) => {
    const { page } = await visit(context);
    await page.waitForSelector(`${chart("Clients")} strong:text-is("30")`);
    await instances[2].kill();
    await page.waitForSelector(legend("Disconnects", "Worker crashed or lost", 10));
    await page.waitForSelector(`${chart("Clients")} strong:text-is("20")`);
    assert.deepEqual([...new Set(await headlines(page, "Clients"))].slice(0, 2), [20, 30]);
  });

  test("the event table counts exactly 60 seconds, and does not warn of a replayed event that was last sent before them", async (context) => {
    await instances[0].until(() => Date.now() > tickingSince + 62_000);
    const { page } = await visit(context);
    for (let refreshes = 0; refreshes < 3; refreshes++) {
      await page.waitForResponse(/api\/events/);
      const count = Number(await page.innerText('#events tr:has(code:text-is("tick")) td:nth-child(2)'));
      assert.ok(Math.abs(count - 300) <= 5, `${count} events`);
    }
    assert.match(await page.innerText('#events tr:has(code:text-is("said"))'), /^said\s*replayed(\s+–)+\s*$/);
  });
});
