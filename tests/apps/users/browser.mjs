// A page in headless Chromium that can reach only loopback.

import { createRequire } from "node:module";

const { chromium } = createRequire(new URL("../../", import.meta.url))("playwright-core");

const FLAGS = [
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-quic",
  "--disable-sync",
  "--no-first-run",
  "--no-proxy-server",
  "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
];

/** @type {Promise<import("playwright-core").Browser> | undefined} Playwright ends it when this process exits. */
let browser;

/**
 * Follows the page's Socket.IO client on either transport. It counts as connected from a CONNECT packet until its next handshake.
 *
 * @param {import("playwright-core").Page} page
 * @returns {import("./common.mjs").Connection}
 */
function watchPage(page) {
  const connection = { connected: false, connects: 0 };
  const requested = (url) => {
    const query = new URL(url).searchParams;
    if (query.has("EIO") && !query.has("sid")) connection.connected = false;
  };
  const received = (payload) => {
    const hasConnect = String(payload).split("\x1e").some((packet) => packet.startsWith("40"));
    if (hasConnect) Object.assign(connection, { connected: true, connects: connection.connects + 1 });
  };
  page.on("request", (request) => requested(request.url()));
  // The body of a request that was cut off cannot be read, and the client did not receive it either.
  page.on("response", (response) => response.url().includes("transport=polling") && response.text().then(received, () => {}));
  page.on("websocket", (socket) => {
    requested(socket.url());
    socket.on("framereceived", ({ payload }) => received(payload));
  });
  return connection;
}

/**
 * Opens a page in a new profile.
 *
 * @param {string} url
 * @returns {Promise<{page: import("playwright-core").Page, connection: import("./common.mjs").Connection}>}
 */
export async function visit(url) {
  if (!process.env.CHROMIUM) throw new Error("set CHROMIUM to a Chromium binary");
  browser ??= chromium.launch({ executablePath: process.env.CHROMIUM, args: FLAGS });
  const page = await (await browser).newPage({ serviceWorkers: "block" });
  // The trial limits each step.
  page.setDefaultTimeout(0);
  page.on("pageerror", (error) => console.error("in the page:", error));
  const connection = watchPage(page);
  await page.goto(url, { waitUntil: "domcontentloaded" });
  return { page, connection };
}
