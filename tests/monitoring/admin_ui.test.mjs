// The stock Socket.IO Admin UI as npm has it, in a headless browser: it sees and moves the sockets of three nodes.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { extname, join as path } from "node:path";
import { after, afterEach, before, describe, test } from "node:test";
import { chromium } from "playwright-core";
import { closeAll, connect, join } from "../support/client.mjs";
import { startCluster } from "../support/cluster.mjs";

const PAGE_MS = 30_000;
const shots = process.env.STARLING_SCREENSHOTS ?? path(process.cwd(), "screenshots");
const folder = mkdtempSync(path(tmpdir(), "starling-admin-ui-"));
const newKey = () => randomBytes(32).toString("base64");
const keys = { read: newKey(), admin: newKey() };
const keyFile = (role) => path(folder, `${role}.key`);

/** Serves the page's files, as anybody would who hosts it. */
async function host() {
  const files = path(import.meta.dirname, "../node_modules/@socket.io/admin-ui/ui/dist");
  const kinds = { ".html": "text/html", ".js": "text/javascript", ".css": "text/css", ".svg": "image/svg+xml" };
  const server = createServer(async (request, response) => {
    const name = request.url === "/" ? "/index.html" : request.url;
    const body = await readFile(files + name).catch(() => undefined);
    response.writeHead(body ? 200 : 404, { "content-type": kinds[extname(name)] ?? "application/octet-stream" }).end(body);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  return server;
}

describe("the Admin UI on three nodes", () => {
  let browser, cluster, pages;
  before(async () => {
    if (!process.env.CHROMIUM) throw new Error("set CHROMIUM to a Chromium binary (on Debian: /usr/bin/chromium)");
    pages = await host();
    const tables = Object.entries(keys).map(([role, key]) => {
      writeFileSync(keyFile(role), `${key}\n`, { mode: 0o600 });
      return `[[admin.keys]]\nrole = "${role}"\nkey_file = "${keyFile(role)}"\n`;
    });
    const origin = `http://127.0.0.1:${pages.address().port}`;
    const config = `server.allowed_origins = ["${origin}"]\nauth.anonymous = true\nadmin.ui = true\n${tables.join("")}`;
    writeFileSync(path(folder, "starling.toml"), `${config}[[namespace]]\nname = "/"\nallow_join = "anonymous"\n`);
    const flags = ["--config", path(folder, "starling.toml"), "--shards", "2"];
    cluster = await startCluster(3, flags, {}, undefined, undefined, keys.admin);
    // Chromium's own sandbox does not start for root, which is what test machines run as.
    browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args: ["--no-sandbox"] });
  });
  afterEach(closeAll);
  after(async () => {
    await browser?.close();
    await cluster?.stop();
    pages?.close();
    rmSync(folder, { recursive: true, force: true });
  });

  /** The page in a browser profile of its own, with this as the password for the first node. */
  async function signIn(password) {
    const context = await browser.newContext({ viewport: { width: 1280, height: 720 } });
    // Fonts and icons are on servers of others.
    await context.route((url) => url.hostname !== "127.0.0.1", (route) => route.abort());
    const page = await context.newPage();
    page.setDefaultTimeout(PAGE_MS);
    await page.goto(`http://127.0.0.1:${pages.address().port}/`);
    await page.getByLabel("Server URL").fill(cluster.nodes[0].url);
    await page.getByLabel("Username").fill("anybody");
    await page.getByLabel("Password").fill(password);
    await page.getByRole("button", { name: "Connect" }).click();
    return page;
  }
  const open = (page, title) => page.getByRole("navigation").getByRole("link", { name: title }).click();
  const row = (page, text) => page.getByRole("row").filter({ hasText: text });
  const shoot = (page, name) => {
    mkdirSync(shots, { recursive: true });
    return page.screenshot({ path: path(shots, `admin-ui-${name}.png`), animations: "disabled" });
  };

  test("who has no key is refused, and told so by the page", async () => {
    const page = await signIn("a password that nobody made, 32 bytes");
    await page.getByText("Invalid credentials").waitFor();
    await page.context().close();
  });

  test("it lists all nodes, and the sockets and rooms of all of them", async () => {
    const sockets = await Promise.all(cluster.nodes.map((node) => connect(node.url)));
    await join(sockets[2], "far");
    const page = await signIn(keys.admin);
    await open(page, "Servers");
    for (const node of cluster.nodes) await row(page, node.name).getByText("Healthy").waitFor();
    await shoot(page, "servers");
    await open(page, "Sockets");
    for (const socket of sockets) await row(page, socket.id).getByText("WebSocket").waitFor();
    await shoot(page, "sockets");
    await open(page, "Rooms");
    await row(page, "far").waitFor();
    await page.context().close();
  });

  test("it moves a socket of another node, and sends it away", async () => {
    const socket = await connect(cluster.nodes[2].url);
    const page = await signIn(keys.admin);
    await open(page, "Sockets");
    await row(page, socket.id).click();
    await page.getByLabel("Join a room").fill("moved");
    await page.locator("form", { has: page.getByLabel("Join a room") }).getByRole("button").click();
    await row(page, "moved").waitFor();
    await shoot(page, "socket");
    await open(page, "Sockets");
    const gone = once(socket, "disconnect");
    await row(page, socket.id).getByRole("button").click();
    assert.equal((await gone)[0], "io server disconnect");
    // The click opens the socket's own page too.
    await page.getByText("disconnected", { exact: true }).first().waitFor();
    await page.context().close();
  });

  test("a page that is opened again needs no password until its key ends, and one that only reads moves nobody", async () => {
    const socket = await connect(cluster.nodes[1].url);
    const page = await signIn(keys.read);
    await open(page, "Sockets");
    await row(page, socket.id).waitFor();
    await page.reload();
    await row(page, socket.id).waitFor();
    assert.equal(await row(page, socket.id).getByRole("button").count(), 0);
    const kept = await page.evaluate(() => JSON.stringify(localStorage));
    assert.ok(!kept.includes(keys.read), "the page does not keep the key");
    const sessionId = JSON.parse(kept).session_id;
    const reader = await connect(cluster.nodes[2].url, { auth: { sessionId } }, "/admin");
    const answer = await reader.timeout(PAGE_MS).emitWithAck("_disconnect", "/", true, socket.id);
    assert.equal(answer.code, "forbidden");
    assert.ok(socket.connected);
    const away = once(reader, "disconnect", { signal: AbortSignal.timeout(PAGE_MS) });
    writeFileSync(keyFile("read"), `${newKey()}\n`);
    assert.equal((await away)[0], "io server disconnect");
    await assert.rejects(connect(cluster.nodes[2].url, { auth: { sessionId } }, "/admin"), /invalid credentials/);
    await page.context().close();
  });
});
