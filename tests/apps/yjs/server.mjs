// The server of y-socket.io's README. It keeps documents in memory, and gets them from its clients after a restart.

import { createServer } from "node:http";
import { Server } from "socket.io";
import { YSocketIO } from "y-socket.io/dist/server";

const worker = process.env.WORKER_OPTIONS ? await import("../worker.mjs") : undefined;

const http = createServer((_request, response) => response.end());
const io = new Server(http);
await worker?.start(io);
new YSocketIO(io, { authenticate: ({ auth }) => auth.token === "editor" }).initialize();
http.listen(Number(process.env.PORT), "127.0.0.1");
