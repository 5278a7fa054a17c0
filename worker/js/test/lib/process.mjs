// A worker in a process of its own, so that a test can kill or suspend it. Arguments: the admin URL, the name, options
// as JSON.

import { Server } from "socket.io";
import { useStarling } from "../../dist/index.js";

const [url, name, options = "{}"] = process.argv.slice(2);
const io = new Server(JSON.parse(options).server);
io.on("connection", (socket) => {
  socket.on("worker", (reply) => reply(name));
  socket.on("echo", (number, _padding, reply) => reply(number));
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
const starling = await useStarling(io, { url, name, ...JSON.parse(options) });
process.once("SIGTERM", () => starling.close({ window: 300 }));
console.log(`linked to ${starling.nodes.length}`);
