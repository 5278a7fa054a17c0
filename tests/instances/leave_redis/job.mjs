// A job that emits an event for each line "SOURCE NUMBER" of its input, and then prints the line.
// Without REDIS_URL it is the release that uses Starling's emitter.

import { createInterface } from "node:readline";
import { Emitter as RedisEmitter } from "@socket.io/redis-emitter";
import { createClient } from "redis";
import { Emitter } from "../../../worker/js/dist/emitter.js";

const redis = process.env.REDIS_URL && (await createClient({ url: process.env.REDIS_URL }).connect());
const emitter = redis ? new RedisEmitter(redis) : new Emitter();

for await (const line of createInterface(process.stdin)) {
  const [source, n] = line.split(" ");
  emitter.to("lobby").emit("event", source, Number(n));
  await (redis ? redis.ping() : emitter.flush());
  console.log(line);
}
await (redis || emitter).close();
