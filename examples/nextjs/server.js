// A custom server, because `next start` has no place for Socket.IO.

import { createServer } from "node:http";
import next from "next";
import { Server } from "socket.io";

const port = Number(process.env.PORT ?? 3000);
const app = next({ dev: process.env.NODE_ENV !== "production", port });
await app.prepare();

const server = createServer(app.getRequestHandler());
// Next.js bundles the route handlers, so an import would give them a second server.
globalThis.io = new Server(server);
globalThis.io.on("connection", (socket) => socket.join("lobby"));
server.listen(port);
