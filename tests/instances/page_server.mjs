// An ordinary Socket.IO application. Its page connects clients one after the other, keeps them, and posts how many have a WebSocket.

import { createServer } from "node:http";
import { Server } from "socket.io";

const PAGE = `<!doctype html>
<script src="/socket.io/socket.io.js"></script>
<script type="module">
  const query = new URLSearchParams(location.search);
  const hasWebSocket = (socket) => socket.connected && socket.io.engine.transport.name === "websocket";
  const sockets = [];
  while (sockets.length < query.get("connects")) {
    const [socket, deadline] = [io(), Date.now() + 15000];
    sockets.push(socket);
    while (!hasWebSocket(socket) && Date.now() < deadline) await new Promise((resolve) => setTimeout(resolve, 10));
  }
  await fetch("/report/" + query.get("visit") + "/" + sockets.filter(hasWebSocket).length, { method: "POST" });
</script>`;

const server = createServer(({ method, url }, response) => {
  if (method === "POST") console.log(url);
  response.setHeader("content-type", "text/html").end(PAGE);
});
new Server(server).on("connection", (socket) => socket.emit("welcome"));
server.listen(8080);
