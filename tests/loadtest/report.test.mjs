// The page that a load test writes, in a headless browser: it shows what the run found, in both colour schemes.

import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join as path } from "node:path";
import { after, before, test } from "node:test";
import { chromium } from "playwright-core";
import { loadtest } from "../support/loadtest.mjs";
import { onClusters } from "../support/suite.mjs";

const shots = process.env.STARLING_SCREENSHOTS ?? path(process.cwd(), "screenshots");

let browser, folder;
before(async () => {
  if (!process.env.CHROMIUM) throw new Error("set CHROMIUM to a Chromium binary (on Debian: /usr/bin/chromium)");
  // Chromium's own sandbox does not start for root, which is what test machines run as.
  browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args: ["--no-sandbox"] });
  folder = mkdtempSync(path(tmpdir(), "starling-report-"));
});
after(async () => {
  await browser?.close();
  rmSync(folder, { recursive: true, force: true });
});

onClusters([3], "the report of a load test", (nodes) => {
  test("one file shows figures, plots, every server and what happened, also without a network", async () => {
    const file = path(folder, "report.html");
    const load = ["--plan", "0..60@1s, hold 4s, 60..30@500ms, hold 2s", "--storm", "30%@1s", "--html", file];
    const admins = nodes().flatMap(({ admin }) => ["--admin", admin]);
    const report = await loadtest("run chat", nodes().map(({ url }) => url), [...load, ...admins]);
    mkdirSync(shots, { recursive: true });
    for (const colorScheme of ["light", "dark"]) {
      const context = await browser.newContext({ viewport: { width: 1200, height: 900 }, colorScheme, offline: true });
      const page = await context.newPage();
      const complaints = [];
      page.on("console", (message) => message.type() === "error" && complaints.push(message.text()));
      page.on("pageerror", (error) => complaints.push(error.message));
      await page.goto(`file://${file}`);
      await page.screenshot({ path: path(shots, `report-${colorScheme}.png`), fullPage: true });

      assert.equal((await page.innerText("#verdict")).toLowerCase(), report.verdict);
      assert.equal(await page.locator("#steps tbody tr").count(), 2);
      assert.equal(await page.locator("#servers .server").count(), 3);
      assert.equal(await page.locator("#events li").count(), report.timeline.marks.length);
      // Members, messages, latency: each with a line, and a value at the moment that the pointer is on.
      const plot = (name) => page.locator("#time figure", { has: page.getByRole("heading", { name, exact: true }) });
      const latency = plot("Latency, ms");
      assert.ok((await latency.locator("path.curve").first().getAttribute("d")).length > 20);
      const members = plot("Members");
      await members.locator("svg").hover();
      assert.match(await members.innerText(), /joined\s+\d+/);
      assert.match(await latency.innerText(), /p99\s+[\d.–]+/, "the plots do not share their cursor");
      const sideways = await page.evaluate(() => document.documentElement.scrollWidth > innerWidth);
      assert.ok(!sideways, "the page is wider than its window");
      assert.deepEqual(complaints, [], "the page complained");
      await context.close();
    }
  });
});
