// Seeded random choices, so that a failing session can be repeated.

import { createHash } from "node:crypto";

export class Random {
  #seed;
  #count = 0;

  /** @param {string} seed */
  constructor(seed) {
    this.#seed = seed;
  }

  /** @param {number} length @returns {Buffer} */
  bytes(length) {
    const hash = createHash("shake256", { outputLength: Math.max(length, 1) });
    return hash.update(`${this.#seed}:${this.#count++}`).digest().subarray(0, length);
  }

  /** @param {number} limit @returns {number} An integer from 0 to `limit - 1`. */
  below(limit) {
    return this.bytes(4).readUInt32BE() % limit;
  }

  /** @param {number} n @returns {boolean} True in one of `n` calls. */
  oneIn(n) {
    return this.below(n) === 0;
  }

  /** @template T @param {ArrayLike<T>} items @returns {T} */
  pick(items) {
    return items[this.below(items.length)];
  }

  /** @template T @param {number} most @param {() => T} make @returns {T[]} Up to `most` items. */
  list(most, make) {
    return Array.from({ length: this.below(most + 1) }, make);
  }

  /** @template T @param {T[]} items @returns {T[]} */
  shuffle(items) {
    const keyed = items.map((item) => ({ item, key: this.below(2 ** 32) }));
    return keyed.sort((a, b) => a.key - b.key).map(({ item }) => item);
  }

  /** @param {Buffer} data @returns {Buffer[]} Up to four pieces, which may be empty or end inside a character. */
  split(data) {
    const cuts = [0, ...this.list(3, () => this.below(data.length + 1)).sort((a, b) => a - b)];
    return cuts.map((from, index) => data.subarray(from, cuts[index + 1]));
  }
}
