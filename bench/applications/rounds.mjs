// Alternates between the sides of a comparison, and prints its tables. The first side is the reference.

import { median } from "../statistics.mjs";

/**
 * Measures the sides in turn, and returns the results of each. Every round begins with another side.
 * @template Side, Result
 * @param {Side[]} sides @param {number} rounds @param {(side: Side) => Promise<Result>} measure
 * @returns {Promise<Result[][]>}
 */
export async function alternate(sides, rounds, measure) {
  const results = sides.map(() => []);
  for (let round = 0; round < rounds; round++) {
    for (const turn of sides.keys()) {
      const at = (round + turn) % sides.length;
      results[at].push(await measure(sides[at]));
    }
  }
  return results;
}

/** The median and the range. @param {number[]} values @param {number} digits */
export function spread(values, digits) {
  const [middle, least, most] = [median(values), Math.min(...values), Math.max(...values)].map((value) => value.toFixed(digits));
  return least === most ? middle : `${middle} (${least}–${most})`;
}

/** Compares each round with the same round of the reference. @param {number[]} values @param {number[]} reference */
export const ratio = (values, reference) => spread(values.map((value, round) => value / reference[round]), 2);

/** @param {string[]} columns @param {(string | number)[][]} rows */
export function printTable(columns, rows) {
  const [head, ...body] = [columns, ...rows].map((cells) => `| ${cells.join(" | ")} |`);
  console.log([head, `|${"---|".repeat(columns.length)}`, ...body, ""].join("\n"));
}
