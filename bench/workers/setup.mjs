// Creates the Socket.IO server of the benchmarks' applications: a stock server, with or without Redis, or a worker.
//
// `BENCH_WORKERS` names the `worker` folder of an earlier build, whose package is then used instead of this tree's.
// A package is loaded only if the server needs it, because memory is measured.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

export const PACKAGE = join(process.env.BENCH_WORKERS ?? fileURLToPath(new URL("../../worker", import.meta.url)), "js/");
const require = createRequire(PACKAGE);

/** Whether the package has this option of `useStarling`. It would ignore an option that it lacks. */
const hasOption = (name) => readFileSync(join(PACKAGE, "dist/types.d.ts"), "utf8").includes(` ${name}?: boolean`);

/** Installs the Redis adapter, or with `recover` the Redis Streams adapter. Returns the client that writes to Redis. */
async function useRedis(io, url, recover) {
  const { createClient } = await import("redis");
  const { createAdapter } = await import(recover ? "@socket.io/redis-streams-adapter" : "@socket.io/redis-adapter");
  // By default, a command that waits for five seconds would end a server that is only late.
  const connect = () => createClient({ url, commandOptions: { timeout: undefined } }).connect();
  const clients = await Promise.all(recover ? [connect()] : [connect(), connect()]);
  io.adapter(createAdapter(...clients));
  await clients.at(-1).ping();
  return clients[0];
}

/**
 * @param {import("node:http").Server} http
 * @param {{redis?: string, starling?: string, recover?: boolean, resume?: boolean}} settings the URL of Redis or of a node's admin port, if any
 * @returns {Promise<{io: import("socket.io").Server, starling?: object, close: () => Promise<unknown>}>}
 */
export async function createIo(http, { redis, starling: url, recover, resume }) {
  assert(!resume || hasOption("resume"), `the package in ${PACKAGE} lacks \`resume\``);
  const needsOwnRecovery = recover && !(url && hasOption("recover"));
  const io = new (require("socket.io").Server)(http, needsOwnRecovery ? { connectionStateRecovery: { skipMiddlewares: false } } : {});
  if (recover) io.once("connection", ({ pid }) => assert(pid, "recovery is off"));
  if (url) {
    const starling = await require("starling-worker").useStarling(io, { url, resume, recover: recover && !needsOwnRecovery });
    return { io, starling, close: () => starling.close() };
  }
  const writer = redis && (await useRedis(io, redis, recover));
  // Redis replies to the ping after it has stored the sessions that `io.close()` saves.
  return { io, close: () => Promise.all([io.close(), writer?.ping()]) };
}
