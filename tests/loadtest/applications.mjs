// `cargo xtask trial journeys`: runs the `journey.toml` of each application and example with a few users.
//
// The applications of `tests/apps` run as stock servers, and the examples with the commands of their README.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, test } from "node:test";
import { pathOf } from "../apps/catalog.mjs";
import { Program } from "../apps/sites/program.mjs";
import { copyExamples, Example } from "../examples/example.mjs";
import { loadtest } from "../support/loadtest.mjs";
import { freePort } from "../support/ports.mjs";

const WITH_REDIS = ["express-sessions", "flask-job"];

/** @type {(folder: string) => [string, string][]} The subfolders that have a journey, each with that file. */
const journeysIn = (folder) => readdirSync(folder).map((name) => [name, join(folder, name, "journey.toml")]).filter(([, file]) => existsSync(file));

/**
 * Runs two groups. Each step must succeed at least once, and none may fail.
 * @param {string} file
 * @param {string} url
 */
async function check(file, url) {
  const group = Number(/^group = (\d+)/m.exec(readFileSync(file, "utf8"))?.[1] ?? 1);
  const { steps: [step] } = await loadtest("run", [url], [file, "--members", String(2 * group), "--duration", "5s"]);
  assert.deepEqual(step.journey.steps.filter(({ done }) => done === 0), []);
  const receivers = readFileSync(file, "utf8").includes('to = "all"') ? 2 * group : group;
  assert.deepEqual([step.delivered, step.foreign], [step.sent * receivers, 0]);
}

copyExamples();

describe("journeys", { concurrency: 3 }, () => {
  for (const [name, file] of journeysIn(pathOf("../../examples"))) {
    test(`examples/${name}`, async (t) => check(file, (await Example.start(t, name, { redis: WITH_REDIS.includes(name) })).url));
  }
  for (const [application, file] of journeysIn(pathOf("."))) {
    test(`apps/${application}`, async (t) => {
      const [dir, port] = [mkdtempSync(join(tmpdir(), "starling-journey-")), await freePort()];
      mkdirSync(join(dir, "data"));
      const [program, url] = [new Program({ application, dir, secret: randomUUID() }, { port }), `http://127.0.0.1:${port}`];
      t.after(() => program.kill().then(() => rmSync(dir, { recursive: true, force: true })));
      await program.serves(url);
      await check(file, url);
    });
  }
});
