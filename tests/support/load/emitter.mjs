// The program of a job. It emits an event for each line `[room, arguments]` of its input, and then prints a line.
// Without REDIS_URL it uses Starling's emitter. emitter.py is its twin.

import { createInterface } from "node:readline";
import { Emitter as RedisEmitter } from "@socket.io/redis-emitter";
import { Emitter } from "../../../worker/js/dist/emitter.js";

const url = process.env.REDIS_URL;
const redis = url && (await (await import("redis")).createClient({ url }).connect());
const emitter = redis ? new RedisEmitter(redis) : new Emitter();

for await (const line of createInterface(process.stdin)) {
  const [room, args] = JSON.parse(line);
  emitter.to(room).emit("event", ...args);
  await (redis ? redis.ping() : emitter.flush());
  console.log(`sent ${args[1]}`);
}
await (redis || emitter).close();
