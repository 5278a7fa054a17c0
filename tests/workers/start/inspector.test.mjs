// A pause at a breakpoint looks like a hang.

import assert from "node:assert/strict";
import { test } from "node:test";
import { linked, service } from "./service.mjs";

const SOURCE = `
  const pause = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
  greet(require("socket.io")(require("http").createServer((_, response) => response.end(pause)).listen(PORT)), "page");`;

test("only a process without an open inspector counts as hung", async (t) => {
  const [inspected, plain] = [await service(t, SOURCE, [], { NODE_OPTIONS: "--inspect=127.0.0.1:0" }), await service(t, SOURCE)];
  const status = async (app) => (await app.command(["status"])).output;
  const hung = /a process of the application does not respond/;
  for (const app of [inspected, plain]) {
    await linked(app);
    await app.page();
  }
  await plain.until(async () => hung.test(await status(plain)));
  const text = await status(inspected);
  assert.match(text, /HEALTHY|DEGRADED/);
  assert.doesNotMatch(text, hung);
});
