// Random bytes for ids. A call of the generator costs far more than its bytes, so many ids share one.

import { randomBytes } from "node:crypto";

const POOL_BYTES = 4096;

let pool: Buffer = Buffer.alloc(0);
let used = 0;

/** Returns bytes that no other caller gets. */
export function takeRandom(count: number): Buffer {
  if (used + count > pool.length) [pool, used] = [randomBytes(Math.max(count, POOL_BYTES)), 0];
  used += count;
  return pool.subarray(used - count, used);
}
