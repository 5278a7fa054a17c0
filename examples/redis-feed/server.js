// Serves the page, and puts each client into the room of its channel. The events come from Redis, through the bridge.

import { createServer } from "node:http";
import express from "express";
import { Server } from "socket.io";

const server = createServer(express().use(express.static("public")));
export const io = new Server(server);

io.on("connection", (socket) => {
  // Check here that the user may read this channel, including its earlier events.
  const { channel } = socket.handshake.auth;
  if (typeof channel === "string") socket.join(channel);
});

server.listen(Number(process.env.PORT ?? 3000));
