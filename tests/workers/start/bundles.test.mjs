// An application that ships as one minified file, with socket.io inside and no `node_modules` above it.

import assert from "node:assert/strict";
import { rmSync } from "node:fs";
import { join } from "node:path";
import { describe, test } from "node:test";
import { build } from "esbuild";
import { installed } from "../../support/installed.mjs";
import { Application, inPackage } from "./harness.mjs";
import { clusterOf } from "./service.mjs";

const REQUIRE = `import { createRequire } from "node:module"; const require = createRequire(import.meta.url);`;

const CHAT = `
import { createServer } from "node:http";
import { Server } from "socket.io";
class Chat extends Server {}
const http = createServer((_, response) => response.end("page"));
const io = new Chat(http, { serveClient: false });
io.use((socket, next) => next(socket.handshake.auth.token === "right" ? undefined : new Error("refused")));
io.on("connection", (socket) => {
  socket.join("chat");
  socket.emit("hello", process.pid);
  socket.on("say", (text) => io.to("chat").emit("said", text));
});
http.listen(process.env.PORT, "127.0.0.1");`;

const ENGINE = `
import { createServer } from "node:http";
import { attach } from "engine.io";
attach(createServer().listen(process.env.PORT, "127.0.0.1"));`;

async function startBundle(t, contents, format, flags, variablesOf = () => ({})) {
  const app = await Application.create(t);
  const file = format === "esm" ? "server.mjs" : "server.cjs";
  await build({
    stdin: { contents, resolveDir: inPackage("") },
    outfile: join(app.folder, file),
    banner: { js: format === "esm" ? REQUIRE : "" },
    bundle: true,
    minify: true,
    platform: "node",
    format,
  });
  rmSync(join(app.folder, "node_modules"), { recursive: true });
  return app.spawn([installed(), "start", ...flags, "--", "node", file], { PORT: app.port, ...variablesOf(app) });
}

describe("a bundle", { concurrency: 2 }, () => {
  for (const format of ["cjs", "esm"]) {
    test(`as ${format} shares its rooms between two processes, and keeps its guard`, async (t) => {
      const app = await startBundle(t, CHAT, format, ["--workers", "2"]);
      await app.serving(2);
      const users = [];
      while (users.length < 2) {
        users.push(app.client({ auth: { token: "right" } }));
        await app.until(() => users.at(-1).seen.hello.length > 0);
      }
      assert.notEqual(users[0].seen.hello[0], users[1].seen.hello[0]);
      users[0].emit("say", "hello");
      await app.until(() => users.every((user) => user.seen.said.includes("hello")));
      const refusal = await new Promise((resolve) => app.client({ auth: { token: "wrong" } }).on("connect_error", resolve));
      assert.equal(refusal.message, "refused");
      assert.equal(await app.page(), "200 page");
    });
  }

  test("of Engine.IO alone is refused in a cluster", async (t) => {
    const app = await startBundle(t, ENGINE, "cjs", [], clusterOf);
    await app.until(() => app.child.exitCode === 1 && /a cluster needs a worker.*it bundles Engine\.IO/.test(app.output));
  });
});
