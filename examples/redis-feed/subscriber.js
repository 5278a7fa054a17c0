// Adds a Redis subscriber to each process of server.js, as an application on stock Socket.IO servers would.
// In a cluster, each client receives one copy of an event from every process.

import { createClient } from "redis";
import { io } from "./server.js";

const redis = await createClient({ url: process.env.REDIS_URL }).on("error", console.error).connect();

await redis.subscribe("events", (message) => {
  try {
    const { channel, event, data } = JSON.parse(message);
    io.to(channel).emit(event, data);
  } catch (error) {
    console.error("dropping a message from Redis:", error);
  }
});
