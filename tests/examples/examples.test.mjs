// Uses the page of each example in Chromium, and checks what its README promises of a deploy.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { existsSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, describe, test } from "node:test";
import { isDeepStrictEqual, promisify } from "node:util";
import { visit } from "../apps/users/browser.mjs";
import { pause } from "../support/wait.mjs";
import { copyExamples, Example, pathOf } from "./example.mjs";

/** @typedef {import("playwright-core").Page} Page */

/** A page that treated this as HTML would show other text. */
const MARKUP = "<b>bold</b> &amp; 🐦";
const ACTION_MS = 120_000;
const read = (/** @type {string} */ path) => readFileSync(pathOf(path), "utf8");

copyExamples();

/** @type {import("playwright-core").Browser | undefined} */
let browser;

/** Opens a page in a new profile. */
async function open(/** @type {Example} */ example, path = "/") {
  const visited = await visit(example.url + path);
  visited.page.setDefaultTimeout(ACTION_MS);
  browser = visited.page.context().browser();
  return visited;
}

/**
 * Waits until the elements have exactly these texts.
 *
 * @param {Example} example
 * @param {Page} page
 * @param {string} selector
 * @param {string[]} expected
 */
async function shows(example, page, selector, expected) {
  let shown;
  const holds = async () => {
    await pause(100);
    shown = await page.locator(selector).evaluateAll((elements) => elements.map((it) => (it.matches("textarea") ? it.value : it.textContent)));
    return isDeepStrictEqual(shown, expected);
  };
  await example.until(holds, () => `${JSON.stringify(expected)} in ${selector}, which has ${JSON.stringify(shown)}`);
}

/** @type {(page: Page, label: string, text: string) => Promise<void>} */
async function submit(page, label, text) {
  await page.waitForLoadState();
  await page.getByLabel(label).fill(text);
  await page.getByLabel(label).press("Enter");
}

/**
 * Repeats an action during a deploy, and returns how often.
 *
 * @param {Example} example
 * @param {(count: number) => Promise<unknown>} action
 */
async function duringDeploy(example, action) {
  let [count, isOver] = [0, false];
  const repeat = async () => {
    for (; !isOver; await pause(100)) await action(count++);
  };
  await Promise.all([example.deploy().finally(() => (isOver = true)), repeat()]);
  return count;
}

/** @type {(example: Example) => Promise<number[]>} The numbers of the workers' connections, in rising order. */
const loads = async (example) => (await example.admin.report()).workers.map(({ connections }) => connections).sort();

/** @type {Record<string, (test: import("node:test").TestContext, name: string) => Promise<void>>} The slowest come first. */
const CHECKS = {
  async nextjs(test, name) {
    const example = await Example.start(test, name);
    const { page } = await open(example);
    await shows(example, page, "output", ["Connected"]);
    await submit(page, "Message", MARKUP);
    await shows(example, page, "li", [MARKUP]);
    const count = await duringDeploy(example, async (number) => {
      assert.equal((await fetch(`${example.url}/messages`, { method: "POST", body: String(number) })).status, 204);
    });
    await shows(example, page, "output", ["Recovered"]);
    await page.locator("li").nth(count).waitFor();
    // The messages come from two workers, which have no common order.
    const numbers = (await page.locator("li").allTextContents()).slice(1).map(Number);
    assert.deepEqual(numbers.sort((a, b) => a - b), [...Array(count).keys()]);
  },

  async nestjs(test, name) {
    const example = await Example.start(test, name);
    const { page, connection } = await open(example, "/?name=Ada");
    await shows(example, page, "output", ["Joined as Ada"]);
    await submit(page, "Message", MARKUP);
    await shows(example, page, "li", [`Ada: ${MARKUP}`]);
    const gateway = join(example.folder, "src/chat.gateway.ts");
    writeFileSync(gateway, readFileSync(gateway, "utf8").replace("name}: ", "name} writes: "));
    await example.deploy();
    await submit(page, "Message", "after");
    await shows(example, page, "li", [`Ada: ${MARKUP}`, "Ada writes: after"]);
    assert.deepEqual(connection, { connected: true, connects: 1 });
  },

  async "streamed-output"(test, name) {
    const example = await Example.start(test, name);
    const { page } = await open(example);
    await submit(page, "Prompt", MARKUP);
    await page.getByText(/counts: 1/).waitFor();
    await page.reload();
    await shows(example, page, "output", ["Done"]);
    const numbers = Array.from({ length: 100 }, (_, index) => index + 1).join(" ");
    await shows(example, page, "h1, p", [MARKUP, `No model has read "${MARKUP}". This stand-in only counts: ${numbers}`]);

    // This model continues only after its worker's signal, so the reload and the deploy are certain to interrupt it.
    const model = `export async function* standInModel() {
      const signalled = new Promise((resolve) => process.once("SIGTERM", resolve));
      yield* "a".repeat(1500);
      await signalled;
      yield* "b".repeat(10);
    }`;
    writeFileSync(join(example.folder, "model.js"), model);
    await example.deploy();
    await Promise.all([page.waitForEvent("load"), submit(page, "Prompt", "long")]);
    await shows(example, page, "p, output", ["a".repeat(1500), "Writing"]);
    await page.reload();
    await shows(example, page, "p, output", ["a".repeat(1500), "Writing"]);
    await example.deploy();
    await shows(example, page, "p, output", ["a".repeat(1500) + "b".repeat(10), "Done"]);

    await page.goto(`${example.url}/?answer=${crypto.randomUUID()}`);
    await shows(example, page, "output", ["The answer has expired"]);
  },

  async "flask-job"(test, name) {
    const example = await Example.start(test, name, { redis: true });
    const [{ page, connection }, other] = [await open(example), await open(example)];
    await page.getByRole("button").click();
    await page.locator("li").first().waitFor();
    await example.deploy();
    await shows(example, page, "li", Array.from({ length: 20 }, (_, index) => `Exported part ${index + 1} of 20`));
    await example.until(async () => connection.connects > 1 && (await example.admin.recovered()) > 0);
    await shows(example, other.page, "li", []);
  },

  async "shared-document"(test, name) {
    const example = await Example.start(test, name, { redis: true });
    const pages = [(await open(example, "/?doc=notes")).page, (await open(example, "/?doc=notes")).page];
    await pages[0].getByLabel("Document").fill(MARKUP);
    await shows(example, pages[1], "textarea", [MARKUP]);
    await example.until(async () => isDeepStrictEqual(await loads(example), [0, 2]));

    // One user types at the start, and the other at the end.
    await pages[0].getByLabel("Document").press("Home");
    await pages[1].getByLabel("Document").press("End");
    const count = await duringDeploy(example, () => Promise.all([pages[0].keyboard.type("a"), pages[1].keyboard.type("z")]));
    const text = "a".repeat(count) + MARKUP + "z".repeat(count);
    for (const page of pages) await shows(example, page, "textarea", [text]);

    // With no page open, the text can only come from the storage.
    for (const page of pages) await page.goto("about:blank");
    await example.deploy();
    await pages[0].goto(`${example.url}/?doc=notes`);
    await shows(example, pages[0], "textarea", [text]);
    await pages[1].goto(`${example.url}/?doc=other`);
    await shows(example, pages[1], "output, textarea", ["Connected", ""]);
  },

  async "express-sessions"(test, name) {
    const example = await Example.start(test, name, { redis: true });
    const [first, second] = [await open(example), await open(example)];
    await submit(first.page, "Name", "Ada");
    await first.page.getByText("Signed in as Ada").waitFor();
    // With the same cookie, the second page is another tab of that browser.
    await second.page.context().addCookies(await first.page.context().cookies());
    await second.page.reload();
    await second.page.getByText("Signed in as Ada").waitFor();

    await example.deploy();
    await example.until(async () => (await loads(example)).reduce((sum, load) => sum + load) === 2);
    await example.until(() => first.connection.connected && second.connection.connected);
    await submit(first.page, "Message", MARKUP);
    await shows(example, second.page, "li", [`Ada: ${MARKUP}`]);

    await first.page.getByRole("button", { name: "Sign out" }).click();
    await second.page.getByLabel("Name").waitFor();
  },

  async fastapi(test, name) {
    const example = await Example.start(test, name);
    const { page, connection } = await open(example);
    await submit(page, "Message", MARKUP);
    await shows(example, page, "li", [MARKUP]);
    await example.deploy();
    const late = await open(example);
    await submit(late.page, "Message", "after");
    for (const each of [page, late.page]) await shows(example, each, "li", [MARKUP, "after"]);
    await example.until(() => connection.connects > 1);
    await example.until(async () => (await (await fetch(`${example.url}/online`)).json()).clients === 2);
  },
};

const names = readdirSync(pathOf("target"), { withFileTypes: true }).flatMap((entry) => (entry.isDirectory() ? [entry.name] : []));

test("each example has a check, and its manifest names the versions that the check runs", () => {
  const hasOwnFile = (/** @type {string} */ name) => existsSync(pathOf(`${name}.test.mjs`));
  assert.deepEqual(names.filter((name) => !hasOwnFile(name)).sort(), Object.keys(CHECKS).sort());
  const npm = { ...JSON.parse(read("package.json")).dependencies, "starling-worker": "file:../../worker/js" };
  const pip = [...read("requirements.txt").split("\n"), "../../worker/python"];
  for (const name of names) {
    if (existsSync(pathOf(`target/${name}/package.json`))) {
      const { dependencies, devDependencies } = JSON.parse(read(`target/${name}/package.json`));
      for (const [key, version] of Object.entries({ ...dependencies, ...devDependencies })) assert.equal(version, npm[key], `${key} of ${name}`);
    } else {
      const lines = read(`target/${name}/requirements.txt`).match(/^[^#\n].*/gm);
      for (const line of lines) assert.ok(pip.includes(line.replace(/\[.*\]/, "")), `${line} of ${name}`);
    }
  }
});

test("the JavaScript of the servers and the pages type-checks", async () => {
  const check = (/** @type {string} */ project) => promisify(execFile)(pathOf("node_modules/.bin/tsc"), ["-p", pathOf(project)]);
  await Promise.all(["tsconfig.json", "tsconfig.pages.json"].map(check)).catch((error) => assert.fail(error.stdout || error));
});

describe("with the commands of its README", { concurrency: 2 }, () => {
  after(() => browser?.close());
  for (const [name, check] of Object.entries(CHECKS)) test(`${name} serves its page through a deploy`, (context) => check(context, name));
});
