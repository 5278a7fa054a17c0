// The demo of `starling dev` in a headless browser: two nodes talk, a newcomer reads, a node is killed, bots come.
//
// The figures of the page are not taken on trust: the panes' own lists are compared, the process must be gone, and the
// counting is tried with messages that are missing, repeated and late.

import assert from "node:assert/strict";
import { mkdirSync } from "node:fs";
import { join as path } from "node:path";
import { after, afterEach, before, test } from "node:test";
import { chromium } from "playwright-core";
import { connect, join, publish } from "../support/client.mjs";
import { startDev } from "../support/dev.mjs";
import { faint, tabTo, unnamed } from "../support/look.mjs";
import { until } from "../support/wait.mjs";

const PAGE_MS = 20_000;
const SAFE_MS = 40_000;
const AWAY_MS = 2_500;
const shots = process.env.STARLING_SCREENSHOTS ?? path(process.cwd(), "screenshots");

let browser;
let dev;
before(async () => {
  if (!process.env.CHROMIUM) throw new Error("set CHROMIUM to a Chromium binary (on Debian: /usr/bin/chromium)");
  mkdirSync(shots, { recursive: true });
  // Chromium's own sandbox does not start for root, which is what test machines run as.
  const options = { executablePath: process.env.CHROMIUM, args: ["--no-sandbox"] };
  [browser, dev] = await Promise.all([chromium.launch(options), startDev(3)]);
});
// A page that a failed test leaves open would go on talking.
afterEach(() => Promise.all(browser.contexts().map((context) => context.close())));
after(async () => {
  await browser?.close();
  assert.deepEqual(await dev?.stop(), { code: 0, signal: null }, dev?.output);
});

/**
 * The page, with everything it asked for and everything it complained about, except that a killed node is gone. `prepare` is
 * given it before it loads.
 */
async function visit(options = {}, prepare = () => {}) {
  const context = await browser.newContext({ viewport: { width: 1280, height: 800 }, ...options });
  const page = await context.newPage();
  page.setDefaultTimeout(PAGE_MS);
  const [complaints, asked] = [[], []];
  page.on("console", (message) => {
    if (message.type() === "error" && !/ERR_CONNECTION_(REFUSED|RESET|CLOSED)|WebSocket connection/.test(message.text())) {
      complaints.push(message.text());
    }
  });
  page.on("pageerror", (error) => complaints.push(error.message));
  page.on("request", (request) => asked.push(request.url()));
  await prepare(page);
  await page.goto(dev.demo);
  await page.waitForSelector('.pane[data-name="Ben"][data-state="live"]');
  return { page, complaints, asked };
}

const status = async () => (await fetch(`${dev.demo}/api/status`)).json();
const pane = (name) => `.pane[data-name="${name}"]`;
const node = (name) => `.node[data-name="${name}"]`;
const number = async (page, id) => Number((await page.innerText(`#${id}`)).replaceAll(",", "").replace(/ ms$/, ""));
const lines = (page, name) => page.locator(`${pane(name)} .said span`).allInnerTexts();
const nodeOf = (page, name) => page.locator(`${pane(name)} select`).inputValue();

async function says(page, name, text) {
  await page.fill(`${pane(name)} form input`, text);
  await page.press(`${pane(name)} form input`, "Enter");
}

const hears = (page, name, text) => page.waitForSelector(`${pane(name)} .said :text-is("${text}")`);

/** Everything that all clients of the page counted says that nothing went wrong. */
async function nothingWrong(page) {
  await page.waitForTimeout(600);
  for (const id of ["lost", "twice", "disordered"]) assert.equal(await number(page, id), 0, id);
}

/** Waits until the loss of a node would go unnoticed, as the button does. */
const safe = (page) => page.waitForSelector('.node .kill[aria-disabled="false"]', { timeout: SAFE_MS });

async function isBack(page, name) {
  await page.waitForSelector(`${node(name)}[data-state="serving"]`, { timeout: SAFE_MS });
}

test("the page counts what is missing, repeated and late, and not what it asked for again", async () => {
  const { page } = await visit();
  const counts = await page.evaluate(async () => {
    const { Tally } = await import("/tally.js");
    const after = (...steps) => {
      const tally = new Tally();
      for (const [n, how] of steps) tally[how]({ from: "a", n });
      return [tally.seen, tally.lost, tally.twice, tally.disordered];
    };
    const [live, replayed, placed] = ["live", "replayed", "placed"];
    const [asked, answered] = [[0, "asked"], [0, "answered"]];
    return {
      plain: after([7, live], [8, live], [9, live]),
      gap: after([1, live], [4, live]),
      late: after([1, live], [3, live], [2, live]),
      twice: after([1, live], [2, live], [2, live]),
      again: after([1, live], [2, live], asked, [1, replayed], [2, replayed], [3, replayed], answered, [4, live]),
      liveAgain: after([1, live], [2, live], asked, [1, replayed], answered, [2, live]),
      oftener: after([1, live], [2, live], asked, [2, replayed], answered, [2, live]),
      past: after([1, live], [2, live], [2, placed], asked, [2, replayed], answered),
      pastLive: after([1, live], asked, answered, [2, live], [2, placed], [1, live]),
      filled: after([1, live], [4, live], asked, [2, replayed], [3, replayed], [4, replayed], answered),
    };
  });
  assert.deepEqual(counts, {
    plain: [3, 0, 0, 0],
    gap: [2, 2, 0, 0],
    late: [3, 0, 0, 1],
    twice: [2, 0, 1, 0],
    again: [4, 0, 0, 0],
    liveAgain: [2, 0, 0, 0],
    oftener: [2, 0, 1, 0],
    past: [2, 0, 1, 0],
    pastLive: [2, 0, 1, 0],
    filled: [4, 0, 0, 0],
  });
});

test("two nodes talk, a newcomer on a third reads what was said, and all see one order", async () => {
  const { page, complaints, asked } = await visit();
  assert.deepEqual([await nodeOf(page, "Ann"), await nodeOf(page, "Ben")], ["node-0", "node-1"]);
  await says(page, "Ann", "Good morning");
  await hears(page, "Ben", "Good morning");
  await says(page, "Ben", "<b>Hello</b>");
  await hears(page, "Ann", "<b>Hello</b>");
  await page.click("#late");
  await hears(page, "Cleo", "Good morning");
  await hears(page, "Cleo", "<b>Hello</b>");
  assert.equal(await nodeOf(page, "Cleo"), "node-2");
  assert.deepEqual((await lines(page, "Cleo")).slice(-2), ["Good morning", "<b>Hello</b>"]);
  assert.match(await page.innerText(`${pane("Cleo")} .note`), /from history, live from here/);
  await page.waitForSelector('.node .role:text-is("orders the room")');
  await nothingWrong(page);
  assert.deepEqual(await unnamed(page), []);
  assert.deepEqual(complaints, []);
  const own = new Set([dev.demo, ...dev.urls]);
  assert.deepEqual(asked.filter((url) => !own.has(new URL(url).origin.replace("ws:", "http:"))), [], "asked elsewhere");
});

test("another tab shows what people wrote, once and in order, although the bots have filled the room's history", async () => {
  const { page } = await visit();
  await says(page, "Ann", "long ago");
  await hears(page, "Ben", "long ago");
  const { room } = await status();
  const bot = await connect(dev.urls[0]);
  await join(bot, room);
  for (let batch = 0; batch < 20; batch += 1) await Promise.all(Array.from({ length: 50 }, () => publish(bot, room, "filler", [])));
  bot.disconnect();
  await says(page, "Ann", "just now");
  await hears(page, "Ben", "just now");
  const { page: other, complaints } = await visit();
  await hears(other, "Ben", "just now");
  assert.deepEqual((await lines(other, "Ben")).filter((text) => ["long ago", "just now"].includes(text)), ["long ago", "just now"]);
  await nothingWrong(other);
  assert.deepEqual(complaints, []);
});

test("a killed node's client goes on elsewhere: nothing lost, nothing twice, one order, the same epoch; the node comes back", async () => {
  const { page, complaints } = await visit({}, (early) => withhold(early, dev.urls[0], "heard once"));
  await page.click("#late");
  await page.waitForSelector(`${pane("Cleo")}[data-state="live"]`);
  await safe(page);
  const before = (await status()).nodes[0];
  // What Ann says is accepted, and she is not told: she must say it again elsewhere, and nobody may hear it twice.
  await says(page, "Ann", "heard once");
  await hears(page, "Ben", "heard once");
  // Ann is kept away long enough that others speak without her, whoever orders the room.
  await page.route(/\/socket\.io\/\?.*transport=polling(?!.*sid=)/, (route) => setTimeout(() => route.continue(), AWAY_MS));
  await page.click(`${node("node-0")} .kill`);
  await until(() => gone(before.pid), PAGE_MS, () => `process ${before.pid} to be gone`);
  await until(() => /node-0 was killed for the demo \(signal: 9/.test(dev.output), PAGE_MS, () => `SIGKILL in ${dev.output}`);
  await says(page, "Ann", "still here");
  await says(page, "Ben", "what happened");
  assert.equal(await order(page, "node-1"), 409, "one at a time");
  for (const name of ["Ann", "Ben", "Cleo"]) {
    await hears(page, name, "still here");
    await hears(page, name, "what happened");
  }
  assert.notEqual(await nodeOf(page, "Ann"), "node-0");
  const [, caught] = (await page.innerText(`${pane("Ann")} .note >> nth=-1`)).match(/^node-0 → node-\d in \d+ ms, (\d+) caught up$/);
  assert.ok(Number(caught) > 0, "Ann caught up with what was said without her");
  await until(async () => (await page.innerText("#epoch")) === "kept", PAGE_MS, () => "the epoch to be kept");
  const back = await number(page, "back");
  assert.ok(back > 0 && back < 10_000, `back after ${back} ms`);
  await page.screenshot({ path: path(shots, "dev-light.png") });
  await isBack(page, "node-0");
  await page.waitForSelector("#news:has-text('node-0 is back')", { timeout: SAFE_MS });
  const after = (await status()).nodes[0];
  assert.equal(after.kills, before.kills + 1);
  assert.notEqual(after.pid, before.pid);
  await nothingWrong(page);
  const keys = await page.evaluate(async () => (await import("/app.js")).panes.map((pane) => pane.keys));
  const shared = keys[2].slice(0, -5);
  for (const [index, list] of keys.entries()) {
    const from = list.indexOf(shared[0]);
    assert.deepEqual(list.slice(from, from + shared.length), shared, `pane ${index} saw another order`);
  }
  assert.deepEqual(complaints, []);
});

test("the slider adds bots, their messages flow, and taking them away loses nothing", async () => {
  const { page } = await visit();
  await page.fill("#bots", "30");
  assert.equal(await page.innerText("#bots-count"), "30");
  const clients = async () => (await status()).nodes.reduce((total, own) => total + (own.clients ?? 0), 0);
  await until(async () => (await clients()) >= 32, SAFE_MS, () => "thirty bots and two people to be connected");
  const seen = await number(page, "seen");
  await until(async () => (await number(page, "seen")) > seen + 500, SAFE_MS, () => "five hundred more deliveries");
  await page.fill("#bots", "0");
  await until(async () => (await clients()) <= 2, SAFE_MS, () => "the bots to leave");
  await nothingWrong(page);
});

test("the keyboard is enough for the whole demo, and shows where it is", async () => {
  const { page } = await visit({ colorScheme: "dark", reducedMotion: "reduce" });
  await tabTo(page, '[data-step="say"]');
  await page.keyboard.press("Enter");
  await page.keyboard.type("typed");
  await page.keyboard.press("Enter");
  await hears(page, "Ben", "typed");
  await tabTo(page, "#late");
  await page.keyboard.press("Enter");
  await hears(page, "Cleo", "typed");
  await tabTo(page, "#bots");
  for (let step = 0; step < 3; step += 1) await page.keyboard.press("ArrowRight");
  assert.equal(await page.innerText("#bots-count"), "15");
  await safe(page);
  await tabTo(page, '[data-step="kill"]');
  await page.keyboard.press("Enter");
  const target = await page.evaluate(() => document.activeElement.ariaLabel);
  assert.equal(target, "Kill node-0");
  await page.keyboard.press("Space");
  await page.waitForFunction(() => /^node-0 was killed .* nothing is lost/.test(document.getElementById("news").textContent));
  assert.equal(await page.evaluate(() => document.activeElement.ariaLabel), target, "the focus stays on the button");
  assert.equal(await page.locator("[data-step][data-done]").count(), 4);
  await page.screenshot({ path: path(shots, "dev-dark.png") });
});

test("texts stand out in both themes, the choice of theme stays, and a phone shows everything", async () => {
  const { page } = await visit({ viewport: { width: 390, height: 844 } });
  const ground = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  const grounds = [];
  await page.click("summary");
  for (const theme of ["light", "dark"]) {
    await page.click("#theme");
    assert.equal(await page.innerText("#theme span"), theme);
    // Colours may fade over.
    await page.waitForTimeout(300);
    grounds.push(await ground());
    assert.deepEqual(await faint(page), [], theme);
  }
  assert.notEqual(grounds[0], grounds[1]);
  await page.reload();
  await page.waitForSelector(`${pane("Ben")}[data-state="live"]`);
  assert.equal(await ground(), grounds[1]);
  const wide = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
  assert.ok(wide <= 0, `${wide} pixels are beyond the edge`);
  await page.screenshot({ path: path(shots, "dev-phone.png"), fullPage: true });
});

test("no other page and no other port can kill a node", async () => {
  const { page } = await visit();
  await isBack(page, "node-0");
  const token = await page.evaluate(() => document.body.dataset.token);
  const origin = dev.demo;
  const all = { "X-Starling-Demo": token, Origin: origin };
  const tried = [
    { Origin: origin },
    { "X-Starling-Demo": token },
    { "X-Starling-Demo": token, Origin: dev.urls[0] },
    { "X-Starling-Demo": "0".repeat(32), Origin: origin },
  ];
  for (const headers of tried) {
    const { status: code } = await fetch(`${dev.demo}/api/nodes/node-1/kill`, { method: "POST", headers });
    assert.equal(code, 403, JSON.stringify(headers));
  }
  for (const url of dev.urls.flatMap((url) => [url, url.replace(/\d+$/, (port) => Number(port) + 1)])) {
    const { status: code } = await fetch(`${url}/api/nodes/node-1/kill`, { method: "POST", headers: all });
    // The admin port refuses orders of other pages before it looks what they are.
    assert.ok([403, 404, 405].includes(code), `${url} answered ${code}`);
  }
  // A page of a node is another origin: its browser does not even let it ask.
  await page.goto(dev.urls[0]);
  const stopped = await page.evaluate(async ([url, value]) => {
    const order = { method: "POST", headers: { "X-Starling-Demo": value } };
    return fetch(`${url}/api/nodes/node-1/kill`, order).then(() => "asked", () => "stopped");
  }, [dev.demo, token]);
  assert.equal(stopped, "stopped");
  assert.equal((await status()).nodes[1].kills, 0);
});

/** Keeps from the page what this node answers to events that have this text in them; everything else passes. */
const withhold = (page, url, text) => page.routeWebSocket((at) => at.host === new URL(url).host, (client) => {
  const server = client.connectToServer();
  const asked = new Set();
  client.onMessage((message) => {
    const [, id] = String(message).match(/^42(\d+)\[/) ?? [];
    if (id && String(message).includes(text)) asked.add(id);
    server.send(message);
  });
  server.onMessage((message) => {
    const [, id] = String(message).match(/^43(\d+)\[/) ?? [];
    if (!asked.has(id)) client.send(message);
  });
});

/** Orders a kill in the page's name, whatever its buttons say. */
async function order(page, name) {
  const token = await page.evaluate(() => document.body.dataset.token);
  const headers = { "X-Starling-Demo": token, Origin: dev.demo };
  return (await fetch(`${dev.demo}/api/nodes/${name}/kill`, { method: "POST", headers })).status;
}

function gone(pid) {
  try {
    process.kill(pid, 0);
    return false;
  } catch {
    return true;
  }
}
