// Prints and counts checks, and waits for conditions.

import { pause } from "./wait.mjs";

/** How long a platform and the nodes may take to reach any desired state. */
export const TIMEOUT_MS = 180_000;
const POLL_MS = 200;

let failed = 0;

export const failedChecks = () => failed;

/** @param {number} ms */
export const seconds = (ms) => `${(ms / 1000).toFixed(1)} s`;

/** @param {number[]} numbers */
export const sum = (numbers) => numbers.reduce((total, number) => total + number, 0);

/**
 * Records a check. A failure fails the trial, but does not end it.
 * @param {boolean} held
 * @param {string} what
 */
export function check(held, what) {
  console.log(`${held ? "ok" : "FAILED"}: ${what}`);
  if (!held) failed += 1;
}

/**
 * Checks that nothing was found, and otherwise prints the findings.
 * @param {unknown[]} findings
 * @param {string} what
 */
export function checkNone(findings, what) {
  check(findings.length === 0, findings.length === 0 ? what : `${what}, but found ${JSON.stringify(findings)}`);
}

/**
 * Polls until `probe` returns a true value, and returns that value. An exception counts as false; the last one is part
 * of the timeout's message.
 * @template T
 * @param {string} what
 * @param {() => T | Promise<T>} probe
 * @returns {Promise<T>}
 */
export async function waitFor(what, probe, timeout = TIMEOUT_MS) {
  const deadline = performance.now() + timeout;
  for (;;) {
    let cause = "";
    try {
      const value = await probe();
      if (value) return value;
    } catch (error) {
      cause = `: ${error.message}`;
    }
    if (performance.now() > deadline) throw new Error(`waited ${seconds(timeout)} for ${what}${cause}`);
    await pause(POLL_MS);
  }
}
