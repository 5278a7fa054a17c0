// Two users of a Node-RED dashboard, whose flow shows each entered text to both.

import assert from "node:assert/strict";
import { visit } from "../users/browser.mjs";
import { unique } from "../users/common.mjs";

/** @type {import("../users/common.mjs").Open} */
export async function open({ url, eventually }) {
  const [alice, bob] = [await visit(`${url}/dashboard/echo`), await visit(`${url}/dashboard/echo`)];
  const input = alice.page.getByLabel("Message", { exact: true });
  for (const { page } of [alice, bob]) await page.getByText("Reply", { exact: true }).waitFor();
  return {
    connections: [alice.connection, bob.connection],
    checks: {
      async "an entered text shows on both pages"() {
        const text = unique();
        await input.fill(text);
        await input.press("Enter");
        for (const { page } of [alice, bob]) await eventually(async () => assert.ok(await page.getByText(`Echo ${text}`).count(), "a page lacks it"));
      },
    },
    close: () => Promise.all([alice.page.close(), bob.page.close()]),
  };
}
