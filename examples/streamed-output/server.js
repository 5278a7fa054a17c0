// Streams each answer into a room with history. The answer depends on no connection, so a page can reload at any time.

import { randomUUID } from "node:crypto";
import { createServer } from "node:http";
import express from "express";
import { Server } from "socket.io";
import { useStarling } from "starling-worker";
import { standInModel } from "./model.js";

/** As many events as `store.history.size` keeps. */
const WHOLE_ANSWER = { last: 10_000 };
/** The time for running answers after the signal. In a deploy, `starling start` allows at most 60 s. */
const FINISH_MS = 12_000;

const app = express().use(express.static("public"), express.urlencoded());
const server = createServer(app);
const io = new Server(server);
const starling = await useStarling(io);

/** @type {Set<Promise<void>>} */
const running = new Set();
const stopping = new AbortController();

/**
 * @param {string} room
 * @param {string} prompt
 */
async function stream(room, prompt) {
  try {
    for await (const text of standInModel(prompt, stopping.signal)) io.to(room).emit("chunk", text);
    io.to(room).emit("end", "Done");
  } catch (error) {
    console.error(error);
    io.to(room).emit("end", "The answer was interrupted");
  }
}

app.post("/answers", async (request, response) => {
  // Authenticate the user here, and limit the rate of requests.
  const prompt = request.body?.prompt;
  if (typeof prompt !== "string") return void response.sendStatus(400);
  const id = randomUUID();
  await starling.stored(() => io.to(`answer:${id}`).emit("prompt", prompt));
  const answer = stream(`answer:${id}`, prompt).then(() => void running.delete(answer));
  running.add(answer);
  response.redirect(303, `/?answer=${id}`);
});

io.on("connection", async (socket) => {
  // The random id is the permission to read the answer.
  const id = socket.handshake.auth.answer;
  if (typeof id !== "string" || !/^[\da-f-]{36}$/.test(id)) return void socket.disconnect();
  // The client receives the stored events and then the live ones, with no gap and no repeat.
  const { complete, count } = await starling.join(socket, `answer:${id}`, WHOLE_ANSWER);
  if (!complete) socket.conn.close(); // The history could not be read. The client reconnects.
  else if (count === 0) socket.emit("end", "The answer has expired");
});

// The clients are on the next worker by now, and still receive this one's chunks.
async function stop() {
  setTimeout(() => stopping.abort(), FINISH_MS);
  await Promise.all(running);
  await starling.close();
  process.exit();
}
process.once("SIGINT", stop).once("SIGTERM", stop);

server.listen(Number(process.env.PORT ?? 3000));
