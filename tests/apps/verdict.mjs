// Compares the outcomes of a trial with those of the stock server, and with the manual's table of suitable levels.

/**
 * @typedef {import("./trial.mjs").Outcome} Outcome
 * @typedef {{outcomes: Outcome[], error?: string}} Result With `error`, the trial ended before its last fault.
 * @typedef {{passed: boolean, text: string}} Verdict
 * @typedef {"Yes" | "No" | "No effect"} Suitability
 */

/**
 * Reads the table whose first column is "Application". A cell is "Yes", or "No" or "No effect" with a reason.
 *
 * @param {string} page
 * @returns {(title: string, level: import("./trial.mjs").Level) => Suitability} Whether a level suits an application.
 */
export function readSuitability(page) {
  const rows = page.split("\n").map((line) => line.split("|").slice(1, -1).map((cell) => cell.trim().replaceAll("`", "")));
  const start = rows.findIndex(([first]) => first === "Application");
  const end = rows.findIndex((row, index) => index > start && row.length === 0);
  const [head = [], ...body] = start < 0 ? [] : rows.slice(start, end < 0 ? undefined : end);
  return (title, level) => {
    if (level === "default") return "Yes";
    const cell = body.find(([first]) => first === title)?.[head.indexOf(level)] ?? "";
    const [suitability] = /^(Yes\b|No( effect)?(?=\. \S))/.exec(cell) ?? [];
    if (!suitability) throw new Error(`the table needs "Yes", or "No." or "No effect." and a reason, for ${title} with ${level}`);
    return suitability;
  };
}

/** Why a level had no effect in this fault, if so. A trial in which the option is ignored must not pass. */
function withoutEffect(level, { fault, connections, reconnected, recovered }) {
  if (level === "resume" && fault !== "restart" && reconnected > 0) return `${reconnected} of ${connections} clients reconnected`;
  if (level === "recover" && fault === "deploy" && recovered < connections) return `only ${recovered} of ${connections} sessions were recovered`;
  return undefined;
}

/**
 * Judges the trial of a stock server. It may fail a check, but it must reconnect its clients, or there is nothing to compare.
 *
 * @param {Result} stock
 * @returns {Verdict[]}
 */
export function judgeStock({ outcomes, error }) {
  const verdicts = outcomes.map(({ fault, passed, failure }) => ({ passed: passed > 0, text: `${fault}: ${failure ?? "works"}` }));
  return error ? [...verdicts, { passed: false, text: error }] : verdicts;
}

/**
 * How a fault fell short of the stock server's or of the level's promise, if it did.
 *
 * @returns {{suitability: Suitability, text: string} | undefined} With the entry of the table that predicts it.
 */
function shortfall(/** @type {Outcome} */ outcome, /** @type {Outcome} */ reference, level) {
  if (outcome.passed < reference.passed) return { suitability: "No", text: `worse than stock: ${outcome.failure}` };
  const why = withoutEffect(level, outcome);
  return why && { suitability: "No effect", text: `${level} had no effect: ${why}` };
}

/**
 * A trial passes if it has no shortfall but the one that the table predicts. If it included a deploy, it must show that one.
 *
 * @param {Result} result
 * @param {Result} stock
 * @param {import("./trial.mjs").Level} level
 * @param {Suitability} expected
 * @returns {Verdict[]}
 */
export function judge({ outcomes, error }, stock, level, expected) {
  let confirmed = expected === "Yes";
  const verdicts = outcomes.map((outcome) => {
    const { fault, failure, connections, reconnected, recovered } = outcome;
    const reference = stock.outcomes.find((other) => other.fault === fault);
    if (!reference) return { passed: false, text: `${fault}: the stock server has no result` };
    const found = shortfall(outcome, reference, level);
    if (found?.suitability === expected) {
      confirmed = true;
      return { passed: true, text: `${fault}: as the table states, ${found.text}` };
    }
    if (found) return { passed: false, text: `${fault}: ${found.text}` };
    const counts = `${reconnected} of ${connections} reconnected, ${recovered} recovered`;
    return { passed: true, text: `${fault}: ${failure ? `no worse than stock: ${failure}` : "works"} (${counts})` };
  });
  if (error) verdicts.push({ passed: false, text: error });
  else if (!confirmed && outcomes.some(({ fault }) => fault === "deploy")) {
    verdicts.push({ passed: false, text: `the table has "${expected}" for ${level}, but no fault showed that` });
  }
  return verdicts;
}
