// Does in Chromium what a page of the manual tells its reader to do. It reads one action a line, and prints a line
// when that is done. A failed action ends the process.
//
//   open TAB URL     opens a tab with this name
//   type TAB TEXT    types into the tab's input, and presses Enter
//   see TAB TEXT     waits until the tab shows the text

import { createInterface } from "node:readline";
import { chromium } from "playwright-core";

const browser = await chromium.launch({ executablePath: process.env.CHROMIUM, handleSIGTERM: false });
process.once("SIGTERM", () => process.exit());
const context = await browser.newContext();
context.setDefaultTimeout(60_000);

/** @type {Map<string, import("playwright-core").Page>} */
const tabs = new Map();

/** @type {Record<string, (tab: import("playwright-core").Page, text: string) => Promise<unknown>>} */
const actions = {
  open: (tab, url) => tab.goto(url),
  type: (tab, text) => tab.fill("input", text).then(() => tab.press("input", "Enter")),
  see: (tab, text) => tab.getByText(text, { exact: true }).waitFor(),
};

for await (const line of createInterface({ input: process.stdin })) {
  const [action, name, ...words] = line.split(" ");
  if (!tabs.has(name)) tabs.set(name, await context.newPage());
  await actions[action](tabs.get(name), words.join(" "));
  console.log("done");
}
await browser.close();
