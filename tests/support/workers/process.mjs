// A worker in a process of its own, so that a test can kill or suspend it. Arguments: the admin URL, the name, the
// number of nodes, options as JSON.

import { Server } from "socket.io";
import { until } from "../wait.mjs";
import { useStarling } from "../../../worker/js/dist/index.js";
import { readyOnAllNodes } from "./barrier.mjs";

const [url, name, size, options = "{}"] = process.argv.slice(2);
const io = new Server(JSON.parse(options).server);
io.on("connection", (socket) => {
  socket.on("worker", (reply) => reply(name));
  socket.on("echo", (number, _padding, reply) => reply(number));
  socket.on("broadcast", (value, reply) => reply(io.emit("n", value)));
  socket.on("keep", (room, data, reply) => {
    socket.join(room);
    socket.data = data;
    socket.emit("kept", room);
    reply();
  });
  // The worker reads `data` whenever it compares it with the saved one.
  socket.on("saved", (reply) => {
    const { data } = socket;
    Object.defineProperty(socket, "data", { get: () => setImmediate(reply) && data });
  });
  socket.on("disconnect", (reason) => console.log(`disconnect: ${reason}`));
});
const begun = performance.now();
const starling = await useStarling(io, { url, name, ...JSON.parse(options) });
// The start waits only two seconds for a node that does not respond.
if (performance.now() - begun > 1900)
  await until(
    () => starling.nodes.length === Number(size),
    20_000,
    () => "links",
  );
const linked = starling.nodes.length;
if (JSON.parse(options).stallsOnline)
  starling.on("online", ({ user }) => new Promise(() => console.log(`online: ${user}`)));
process.once("SIGTERM", () => starling.close({ window: 300 }));
await readyOnAllNodes({ io });
console.log(`linked to ${linked}`);
