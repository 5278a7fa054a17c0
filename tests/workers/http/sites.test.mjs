// Whole applications behind `starling dev --workers`, in Chromium. Needs CHROMIUM and WORKER_PYTHON.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createRequire } from "node:module";
import { after, before, test } from "node:test";
import { fileURLToPath } from "node:url";
import { startDev } from "../../support/dev.mjs";
import { freePort } from "../../support/ports.mjs";
import { fetchRaw } from "../../support/raw.mjs";
import { until } from "../../support/wait.mjs";

const path = (relative) => fileURLToPath(new URL(relative, import.meta.url));
const { chromium } = createRequire(path("../../"))("playwright-core");
const SITES = {
  Express: [process.execPath, path("sites/express_site.mjs")],
  Flask: [process.env.WORKER_PYTHON, "-B", path("sites/flask_site.py")],
};

let browser;
before(async () => {
  browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args: ["--no-sandbox"] });
});
after(() => browser?.close());

const shows = (page, text) => page.waitForSelector(`output:text-is("${text}")`);

async function signIn(url, user) {
  const page = await browser.newPage();
  await page.goto(url);
  await shows(page, "sign in first");
  await page.fill("input", user);
  await page.click("button");
  await shows(page, `Hello, ${user}`);
  return page;
}

for (const [name, [program, ...script]] of Object.entries(SITES)) {
  test(`${name}: a page signs in, and its socket has the session`, async (t) => {
    const port = await freePort();
    const dev = await startDev(1, ["--workers", "--upstream", `http://localhost:${port}`]);
    t.after(() => dev.stop());
    const env = { ...process.env, PYTHONPATH: path("../../../worker/python/src") };
    const site = spawn(program, [...script, port, `http://127.0.0.1:${dev.port + 1}`], { env });
    t.after(() => site.kill("SIGKILL"));
    let errors = "";
    site.stderr.on("data", (text) => (errors += text));
    const [, url] = dev.output.match(/open +(\S+)/);
    await until(
      async () => (await fetchRaw(url)).status === 200,
      60_000,
      () => `the page\n${errors}`,
    );

    const ann = await signIn(url, "Ann");
    const bob = await signIn(url, "Bob");
    await shows(ann, "Bob has signed in");
    await ann.waitForFunction('socket.io.engine.transport.name === "websocket"');
    assert.equal(await ann.evaluate('socket.emitWithAck("whoami")'), "Ann");
    assert.equal(bob.url(), url);
    assert.doesNotMatch(errors, /starling/i);
    await Promise.all([ann.close(), bob.close()]);
  });
}

test("the example chat keeps its tabs connected through a restart, and its member list current after a crash", async (t) => {
  const [port, dev] = [await freePort(), await startDev(3, ["--workers"])];
  t.after(() => dev.stop());
  const urls = { STARLING_URL: `http://127.0.0.1:${dev.port + 1}`, STARLING_CLIENT_URL: dev.urls[0] };
  async function startExample() {
    const env = { ...process.env, ...urls, PORT: port };
    const example = spawn(process.execPath, [path("../../../worker/js/example/server.mjs")], { env });
    t.after(() => example.kill("SIGKILL"));
    await once(example.stdout, "data");
    return example;
  }
  const send = (tab, text) => tab.fill("input", text).then(() => tab.click("button"));
  const allShow = (selector) => Promise.all(tabs.map((tab) => tab.waitForSelector(selector)));

  const [example, tabs] = [await startExample(), [await browser.newPage(), await browser.newPage()]];
  for (const [at, name] of ["ann", "bob"].entries()) await tabs[at].addInitScript(`sessionStorage.name = "${name}"`);
  let transports = 0;
  for (const tab of tabs) await tab.on("websocket", () => transports++).goto(`http://127.0.0.1:${port}`);
  await allShow('#members:text-is("Online: ann, bob")');
  await send(tabs[0], "before");
  await allShow('li:has-text("before")');
  example.kill("SIGINT");
  assert.deepEqual(await once(example, "exit"), [0, null]);
  await send(tabs[1], "between");
  const successor = await startExample();
  await allShow('li:has-text("between")');
  await send(tabs[0], "after");
  await allShow('li:has-text("after")');
  await allShow('#members:text-is("Online: ann, bob")');
  for (const tab of tabs) {
    const texts = await tab.locator("li").allTextContents();
    assert.deepEqual(
      texts.map((text) => text.split(" ")[1]),
      ["before", "between", "after"],
    );
  }
  successor.kill("SIGKILL");
  await tabs[1].close();
  await startExample();
  await tabs[0].waitForSelector('#members:text-is("Online: ann")');
  assert.equal(transports, 2);
  await tabs[0].close();
});
