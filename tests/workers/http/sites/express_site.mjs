// An Express application with sessions and a page: `express_site.mjs PORT ADMIN_URL`.

import { fileURLToPath } from "node:url";
import express from "express";
import session from "express-session";
import { Server } from "socket.io";
import { useStarling } from "../../../../worker/js/dist/index.js";

const sessions = session({ secret: "for tests", resave: false, saveUninitialized: false });
const app = express().use(sessions, express.urlencoded());
const io = new Server(app.listen(process.argv[2], "127.0.0.1"));

app.get("/", (_request, response) => response.sendFile("index.html", { root: fileURLToPath(new URL(".", import.meta.url)) }));
app.post("/login", (request, response) => {
  request.session.user = request.body.user;
  io.emit("greeting", `${request.body.user} has signed in`);
  response.redirect("/");
});

io.engine.use(sessions);
io.use((socket, next) => next(socket.request.session.user ? undefined : new Error("sign in first")));
io.on("connection", (socket) => {
  socket.emit("greeting", `Hello, ${socket.request.session.user}`);
  socket.on("whoami", (ack) => ack(socket.request.session.user));
});

await useStarling(io, { url: process.argv[3] });
