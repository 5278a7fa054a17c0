// A Rust program that embeds Starling's command line with its own handler supports the `start` command too.

import assert from "node:assert/strict";
import { test } from "node:test";
import { example } from "../../support/cluster.mjs";
import { Application } from "./harness.mjs";
import { edit, greeting, linked, page, site } from "./service.mjs";

for (const [name, call] of [["chat", "cli::run"], ["overrides", "cli::run_with"]]) {
  test(`a program that calls ${call} starts the application, serves its clients and stops it`, async (t) => {
    const app = await Application.create(t);
    edit(app, `${site("page")} server.listen(PORT, "127.0.0.1");`);
    await linked(app.spawn([example(name), "start", "--", "node", "server.js"], { PORT: app.port }));
    assert.equal(await page(app.port), "page");
    assert.equal(await greeting(app), "page as a worker");
    await app.stop();
    await app.until(() => app.processes().length === 0);
  });
}
