// One user of Chainlit's own page.

import assert from "node:assert/strict";
import { visit } from "../users/browser.mjs";
import { unique } from "../users/common.mjs";

/** @type {import("../users/common.mjs").Open} */
export async function open({ url, eventually }) {
  const { page, connection } = await visit(url);
  const count = (text) => page.getByText(text, { exact: true }).count();
  await page.getByText("The assistant is ready.").waitFor();
  const replies = [];
  return {
    connections: [connection],
    checks: {
      async "a message gets its reply"() {
        const text = unique();
        replies.push(`Echo ${text}`);
        await page.fill("#chat-input", text);
        await page.click("#chat-submit");
        await eventually(async () => assert.ok(await count(replies.at(-1)), "the page shows no reply"));
      },
      async "each reply shows once"() {
        for (const reply of replies) assert.equal(await count(reply), 1);
      },
    },
    close: () => page.close(),
  };
}
