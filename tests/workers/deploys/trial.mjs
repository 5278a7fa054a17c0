// `cargo xtask trial reloads`: an unmodified chat under `starling start --recover`. Needs CHROMIUM, and `caddy` on the PATH.
//
// It checks reloads under load, two browser tabs through an edit, and the files of docs/how-to/one-machine.md.

import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { existsSync, readFileSync } from "node:fs";
import { connect as connectHttp2 } from "node:http2";
import { createRequire } from "node:module";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { parseArgs } from "node:util";
import { io } from "socket.io-client";
import { freshFolder } from "../../support/scratch.mjs";
import { Application, chat, inPackage } from "../start/harness.mjs";

const options = { reloads: { type: "string" }, clients: { type: "string" }, requests: { type: "string" } };
const size = Object.fromEntries(Object.entries(parseArgs({ options }).values).map(([name, value]) => [name, +value]));
const EVENT_MS = 200;

async function started(t) {
  const app = await Application.create();
  t.after(() => app.kill());
  app.write("server.js", chat(0, app.port));
  await app.start(["--recover", "--", "node", "server.js"]).serving();
  return app;
}

async function deploy(app, version) {
  app.write("server.js", chat(version, app.port));
  const { code, output } = await app.reload();
  assert.equal(code, 0, output + app.output);
  assert.equal(await app.page(), `200 version ${version}`);
}

/** Calls `action` with 0, 1, … at this rate, also after a delay. The returned function resolves to the results. */
function atRate(t, perSecond, action) {
  const [begun, results] = [performance.now(), []];
  const timer = setInterval(() => {
    while (results.length < ((performance.now() - begun) * perSecond) / 1000) results.push(action(results.length));
  }, 10);
  t.after(() => clearInterval(timer));
  return () => (clearInterval(timer), Promise.all(results));
}

test(`${size.reloads} reloads under ${size.clients} clients and ${size.requests} requests a second`, async (t) => {
  const [app, clients] = [await started(t), []];
  const kinds = [["websocket"], ["polling", "websocket"], ["polling"]];
  // The library's own pauses between reconnects.
  const pauses = { reconnectionDelay: 1000, reconnectionDelayMax: 5000 };
  while (clients.length < size.clients) {
    clients.push(app.client({ ...pauses, transports: kinds[clients.length % 10 === 9 ? 2 : clients.length % 2] }));
    if (clients.length % 50 === 0) await app.until(() => clients.at(-1).connected);
  }
  const areAt = (version) => clients.every(({ seen }) => seen.hello.at(-1) === version);
  await app.until(() => areAt(0));
  const request = (path, method) => app.page(path, { method }).catch((error) => String(error.cause));
  const endPages = atRate(t, size.requests, () => request("/", "GET"));
  const endEvents = atRate(t, 1000 / EVENT_MS, (number) => request(`/say/${number}`, "POST"));
  for (let version = 1; version <= size.reloads; version++) {
    await deploy(app, version);
    await app.until(() => areAt(version));
  }
  const [pages, events] = await Promise.all([endPages(), endEvents()]);
  await app.page("/say/end", { method: "POST" });
  await app.until(() => clients.every(({ seen }) => seen.said.includes("end")));
  const failed = [...pages, ...events].filter((result) => !result.startsWith("200"));
  const sum = (count) => clients.reduce((total, { seen }) => total + count(seen.said), 0);
  const lost = sum((said) => events.length + 1 - new Set(said).size);
  const repeated = sum((said) => said.length - new Set(said).size);
  app.child.kill("SIGINT");
  const [code, left] = [await app.exited, app.processes()];
  t.diagnostic(`${failed.length} of ${pages.length + events.length} requests failed ${[...new Set(failed)]}`);
  t.diagnostic(`${lost} of ${events.length * clients.length} deliveries were lost, and ${repeated} repeated`);
  assert.deepEqual([failed.length, lost, repeated, code, left], [0, 0, 0, 0, []], app.output);
});

test("two tabs in Chromium miss no message and no page through an edit and a reload", async (t) => {
  const { chromium } = createRequire(inPackage("../../tests/"))("playwright-core");
  const browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args: ["--no-sandbox"] });
  t.after(() => browser.close());
  const [app, tabs] = [await started(t), [await browser.newPage(), await browser.newPage()]];
  for (const tab of tabs) await tab.goto(`${app.url}/chat`).then(() => tab.waitForFunction("socket.connected"));
  await app.page("/say/first", { method: "POST" });
  const say = (number) => tabs[number % 2].evaluate(`socket.emit("say", ${number}), fetch("/").then((it) => it.status)`);
  const end = atRate(t, 10, say);
  await deploy(app, 1);
  for (const tab of tabs) await tab.waitForFunction("socket.connected && socket.recovered");
  const statuses = await end();
  assert.deepEqual([...new Set(statuses)], [200]);
  const expected = ["first", ...statuses.map((_, number) => String(number))].sort();
  for (const tab of tabs) {
    await app.until(async () => (await tab.locator("li").count()) >= expected.length);
    assert.deepEqual((await tab.locator("li").allTextContents()).sort(), expected);
  }
  await tabs[0].reload();
  assert.equal(await tabs[0].title(), "1");
});

/** A file of the recipe. */
function recipe(name) {
  const page = readFileSync(inPackage("../../docs/how-to/one-machine.md"), "utf8");
  return page.split(` file=${name}\n`)[1].split("```")[0];
}

test("the recipe for one machine serves HTTP/2 and WebSockets through Caddy, and survives a reload", async (t) => {
  const app = await Application.create(t);
  app.write("server.js", chat(0, app.port, `app.get("/headers", ({ headers }, response) => response.json(headers));`));
  app.write("starling.toml", recipe("starling.toml").replace("/var/lib/chat", freshFolder()));
  await app.start(["--recover", "--config", "starling.toml", "--", "node", "server.js"]).serving();
  const [home, plain, secure] = [freshFolder(), app.port + 10, app.port + 11];
  // Only on loopback, and with Caddy's own authority, which is not installed on this machine.
  const local = `{\nadmin off\nlocal_certs\nskip_install_trust\ndefault_bind 127.0.0.1\nhttp_port ${plain}\nhttps_port ${secure}\n}\n`;
  app.write("Caddyfile", local + recipe("Caddyfile").replace("chat.example.com", "localhost").replace("3000", app.port));
  const env = { PATH: process.env.PATH, HOME: home };
  const words = ["--adapter", "caddyfile", "--config", join(app.folder, "Caddyfile")];
  assert.equal(spawnSync("caddy", ["adapt", ...words], { env }).status, 0);
  const caddy = spawn("caddy", ["run", ...words], { env });
  t.after(() => caddy.kill("SIGKILL"));
  caddy.stderr.on("data", (line) => (app.output += line));
  const root = join(home, ".local/share/caddy/pki/authorities/local/root.crt");
  await app.until(() => existsSync(root) && app.output.includes("certificate obtained successfully"));
  const [url, ca] = [`https://localhost:${secure}`, readFileSync(root)];

  const redirect = await fetch(`http://localhost:${plain}/chat`, { redirect: "manual" });
  assert.match(redirect.headers.get("location"), /^https:\/\/localhost.*\/chat$/);
  const session = connectHttp2(url, { ca });
  t.after(() => session.destroy());
  const forged = Object.fromEntries(["x-forwarded-for", "x-real-ip", "forwarded"].map((name) => [name, "192.0.2.1"]));
  const headers = await text(session.request({ ":path": "/headers", ...forged }));
  assert.match(headers, /"x-forwarded-proto":"https"/);
  assert.doesNotMatch(headers, /192\.0\.2\.1/);

  const socket = io(url, { ca, extraHeaders: { origin: url } });
  t.after(() => socket.disconnect());
  await once(socket, "hello");
  await app.until(() => socket.io.engine.transport.name === "websocket");
  await deploy(app, 1);
  await app.until(() => socket.connected && socket.recovered);
  assert.equal(await text(session.request({ ":path": "/" })), "version 1");
});
