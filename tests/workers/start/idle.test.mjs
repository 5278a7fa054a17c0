// Each further timer of the worker package would wake an idle process.

import { test } from "node:test";
import { linked, service } from "./service.mjs";

/** The page is the number of other timers that fire within 1.1 s. */
const SOURCE = `
  const { createHook, executionAsyncResource } = require("async_hooks");
  greet(require("socket.io")(require("http").createServer((_, response) => {
    // Node.js caches the date with a timer.
    response.sendDate = false;
    const fired = new Set();
    const hook = createHook({ before: () => fired.add(executionAsyncResource()) }).enable();
    const own = setTimeout(() => {
      hook.disable();
      response.end(String([...fired].filter((it) => it !== own && it instanceof own.constructor).length));
    }, 1100);
  }).listen(PORT)), "page");`;

test("an idle process has one periodic timer", async (t) => {
  const app = await service(t, SOURCE);
  await linked(app);
  await app.until(async () => (await app.page()) === "200 1");
});
