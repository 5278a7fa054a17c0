// Tests applications whose runtime loads modules in its own way, restricts access to them, or ignores the option with
// which Starling preloads its worker package.

import assert from "node:assert/strict";
import { copyFileSync } from "node:fs";
import { join } from "node:path";
import { describe, test } from "node:test";
import { starling } from "../../support/cluster.mjs";
import { Application, inPackage } from "./harness.mjs";
import { clusterOf, edit, greeting, linked, site } from "./service.mjs";

const PERMISSION = process.allowedNodeEnvironmentFlags.has("--permission") ? "--permission" : "--experimental-permission";
const NETWORK = process.allowedNodeEnvironmentFlags.has("--allow-net") ? ["--allow-net"] : [];

const run = (app, words, variables) => app.spawn([starling(), "start", ...words], { PORT: app.port, ...variables });
const ends = (app, reason) => app.until(() => app.child.exitCode === 1 && reason.test(app.output));

/** A command that may read its own files and its dependencies, but not the worker package. */
function restricted(app) {
  edit(app, `${site("page").replace('"socket.io"', JSON.stringify(inPackage("node_modules/socket.io")))} server.listen(PORT);`);
  const readable = [join(app.folder, "server.js"), join(app.folder, "package.json"), inPackage("node_modules/*")];
  app.write("package.json", "{}");
  return ["--", "node", PERMISSION, ...NETWORK, ...readable.map((path) => `--allow-fs-read=${path}`), "server.js"];
}

describe("runtimes", { concurrency: 2 }, () => {
  test("a loader that supplies the source of CommonJS files, as that of Yarn PnP does, gets a worker", async (t) => {
    const app = await Application.create(t);
    app.write("loader.mjs", `
      import { readFile } from "node:fs/promises";
      export async function load(url, context, next) {
        const loaded = await next(url, context);
        return loaded.format === "commonjs" ? { ...loaded, source: await readFile(new URL(url)) } : loaded;
      }`);
    edit(app, `${site("page")} server.listen(PORT);`);
    await linked(run(app, ["--", "node", "--no-warnings", "--experimental-loader", "./loader.mjs", "server.js"]));
    assert.equal(await greeting(app), "page as a worker");
  });

  test("without the permission to read the preload, the application serves as a stock server", async (t) => {
    const app = await Application.create(t);
    await run(app, restricted(app)).serving();
    assert.match(app.output, /serves as a stock server, because the permissions of its runtime/);
    assert.equal(await greeting(app), "page as stock");
  });

  test("without that permission, a flag that needs a worker is refused with the reason", async (t) => {
    const app = await Application.create(t);
    await ends(run(app, ["--recover", ...restricted(app)]), /--recover needs a worker.*the permissions of its runtime/);
  });

  for (const [name, path, reason] of [
    ["bun", "/live", /it runs on Bun/],
    ["compiled", "/socket.io", /it runs on compiled, in which Starling has not loaded/],
  ]) {
    test(`a cluster refuses the runtime "${name}", which ignores the preload`, async (t) => {
      const app = await Application.create(t);
      copyFileSync(process.execPath, join(app.folder, name));
      edit(app, `${site("page", JSON.stringify({ path }))} server.listen(PORT);`);
      await ends(run(app, ["--", "sh", "-c", `NODE_OPTIONS= exec ./${name} server.js`], clusterOf(app)), reason);
    });
  }
});
