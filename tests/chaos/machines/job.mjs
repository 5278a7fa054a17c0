// A job that emits an event for each line `[room, event]` of its input, and waits until that is sent.

import { createInterface } from "node:readline";
import { Emitter } from "../../../worker/js/dist/emitter.js";

const emitter = new Emitter();
emitter.to("nobody").emit("started");
await emitter.flush();
console.log("started");

for await (const line of createInterface(process.stdin)) {
  const [room, event] = JSON.parse(line);
  emitter.to(room).emit("event", event);
  await emitter.flush();
}
await emitter.close();
