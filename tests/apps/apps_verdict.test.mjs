// The verdicts of `cargo xtask trial apps`: each way in which a trial must fail.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { APPLICATIONS } from "../apps/catalog.mjs";
import { judge, judgeStock, readSuitability } from "../apps/verdict.mjs";

const result = (fields = {}) => ({ outcomes: [{ fault: "deploy", passed: 3, connections: 2, reconnected: 2, recovered: 0, ...fields }] });
const [works, broken] = [result(), result({ passed: 1, failure: "no reply" })];
const passes = (verdicts) => verdicts.length > 0 && verdicts.every(({ passed }) => passed);

test("a level that suits must pass each check that the stock server passes", () => {
  assert.ok(passes(judge(works, works, "default", "Yes")));
  assert.ok(!passes(judge(broken, works, "default", "Yes")));
  assert.ok(passes(judge(broken, broken, "default", "Yes")));
});

test("a level that does not suit must be seen to be worse, if the trial had a deploy", () => {
  assert.ok(passes(judge(broken, works, "resume", "No")));
  assert.ok(!passes(judge(result({ reconnected: 0 }), works, "resume", "No")));
  assert.ok(passes(judge(result({ fault: "restart" }), result({ fault: "restart" }), "resume", "No")));
});

test("a level that has no effect fails, unless the table states that and it does no harm", () => {
  assert.ok(!passes(judge(works, works, "resume", "Yes")));
  assert.ok(!passes(judge(result({ recovered: 1 }), works, "recover", "Yes")));
  assert.ok(passes(judge(result({ recovered: 2 }), works, "recover", "Yes")));
  assert.ok(passes(judge(works, works, "recover", "No effect")));
  assert.ok(!passes(judge(broken, works, "recover", "No effect")));
  assert.ok(!passes(judge(result({ recovered: 2 }), works, "recover", "No effect")));
});

test("a trial that ends early, or has nothing to be compared with, fails", () => {
  const ended = { outcomes: [], error: "the application ended" };
  assert.ok(!passes(judge(ended, works, "resume", "No")));
  assert.ok(!passes(judge(works, ended, "default", "Yes")));
  assert.ok(!passes(judgeStock(ended)));
  assert.ok(!passes(judgeStock(result({ passed: 0, failure: "not connected" }))));
});

test("the table needs a reason for each no, and the manual has every application", () => {
  const suits = readSuitability("| Application | `recover` | `resume` |\n|---|---|---|\n| A | Yes | No. It forgets |\n| B | No | |\n");
  assert.deepEqual([suits("A", "default"), suits("A", "recover"), suits("A", "resume")], ["Yes", "Yes", "No"]);
  for (const [title, level] of [["B", "recover"], ["B", "resume"], ["C", "resume"]]) assert.throws(() => suits(title, level), /needs "Yes"/);
  const manual = readSuitability(readFileSync(new URL("../../docs/reference/applications.md", import.meta.url), "utf8"));
  for (const { title } of Object.values(APPLICATIONS)) for (const level of ["recover", "resume"]) manual(title, level);
});
