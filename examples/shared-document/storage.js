// Loads and saves documents. Any database with a conditional write can take the place of Redis.

import { createClient } from "redis";

const redis = await createClient({ url: process.env.REDIS_URL }).on("error", console.error).connect();

const SAVE = `
  if tonumber(redis.call("HGET", KEYS[1], "handover") or 0) > tonumber(ARGV[1]) then return 0 end
  redis.call("HSET", KEYS[1], "handover", ARGV[1], "state", ARGV[2])
  return 1`;

/**
 * Redis runs the commands of one connection in order, so this sees every save that this process has started.
 *
 * @param {string} name
 * @returns {Promise<Uint8Array | undefined>}
 */
export async function load(name) {
  const state = await redis.hGet(`doc:${name}`, "state");
  return state ? Buffer.from(state, "base64") : undefined;
}

/**
 * Rejects if a later holder of the document has saved it. After a network partition, two workers can have it.
 *
 * @param {string} name
 * @param {Uint8Array} state
 * @param {number} handover Rises each time that the document passes to a worker.
 */
export async function save(name, state, handover) {
  const values = [String(handover), Buffer.from(state).toString("base64")];
  const isSaved = await redis.eval(SAVE, { keys: [`doc:${name}`], arguments: values });
  if (!isSaved) throw new Error(`another worker has taken over the document ${name}`);
}
