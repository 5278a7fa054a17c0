// The console in Chromium: under `starling start`, and on a cluster with keys.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { chmodSync } from "node:fs";
import { after, before, describe, test } from "node:test";
import { chromium } from "playwright-core";
import { faint, tabTo, unnamed } from "../../support/look.mjs";
import { saved } from "../../support/scratch.mjs";
import { connect, sharedNodes, startWorker } from "../../support/workers/harness.mjs";
import { Application, server } from "../start/harness.mjs";

const MARKUP = "<img src=x onerror=alert(1)>";

/** @type {import("playwright-core").Browser} */
let browser;
before(async () => (browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args: ["--no-sandbox"] })));
after(() => browser?.close());

/**
 * `faults` collects script errors, violations of the content policy, and requests other than a GET from the same node.
 * @param {import("node:test").TestContext} context
 * @param {string} url
 */
async function open(context, url) {
  const [page, faults] = [await browser.newPage(), []];
  context.after(() => page.close());
  page.setDefaultTimeout(60_000);
  page.on("pageerror", (error) => faults.push(error));
  page.on("console", (message) => /Content.Security.Policy/.test(message.text()) && faults.push(message.text()));
  page.on("request", (request) => (request.method() === "GET" && request.url().startsWith(url)) || faults.push(request.url()));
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

test("it marks the replayed events, and a name that the application does not send", async (context) => {
  const app = await Application.create(context);
  app.write("server.js", server(`io.on("connection", () => io.emit("chat message", "hello"));`));
  const settings = saved(`store.kind = "memory"\nreplay.events = ["chat message", "${MARKUP}"]\nreplay.retain = ["score"]`);
  await app.start(["--config", settings, "node", "server.js"]).serving();
  const { page, faults } = await open(context, app.output.match(/the console is at (\S+)/)[1]);
  app.client();
  await page.waitForSelector('#events tr:has-text("chat message") .good:text-is("replayed")');
  await page.waitForSelector(`#events tr:has-text("${MARKUP}") .warn:text-is("replayed, but not sent")`);
  await page.waitForSelector('#events tr:has-text("score") .warn:text-is("retained, but not sent")');
  await assertLegible(page);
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
  assert.equal(await page.textContent("#verdict"), "Degraded");
  await assertLegible(page);

  const { page: foreign } = await open(context, app.url);
  await assert.rejects(foreign.evaluate((url) => fetch(`${url}api/events`), url), /Failed to fetch/);
  await app.kill();
  await page.waitForSelector('#verdict:text-is("Offline")');
  assert.deepEqual(faults, []);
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
