// The stock client in Chromium gets each event exactly once, however the node ends its transport.

import { after, before } from "node:test";
import { chromium } from "playwright-core";
import { testEndings } from "../support/endings.mjs";

let browser;
before(async () => {
  if (!process.env.CHROMIUM) throw new Error("set CHROMIUM to a Chromium binary (on Debian: /usr/bin/chromium)");
  // Chromium's own sandbox does not start for root, which is what test machines run as.
  browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args: ["--no-sandbox"] });
});
after(() => browser?.close());

testEndings("transports that end, in Chromium", async (url) => {
  const page = await browser.newPage({ bypassCSP: true });
  await page.goto(`${url}/no-page`);
  await page.addScriptTag({ url: `${url}/socket.io/socket.io.js` });
  return (action, argument) => page.evaluate(action, argument);
});
