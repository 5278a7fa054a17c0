// A chat whose users sign in over HTTP. The sessions are in Redis, so every process and every version has them.

import { createServer } from "node:http";
import { RedisStore } from "connect-redis";
import express from "express";
import session from "express-session";
import { createClient } from "redis";
import { Server } from "socket.io";

const { SESSION_SECRET, REDIS_URL, PORT = "3000" } = process.env;
if (!SESSION_SECRET) throw new Error("set SESSION_SECRET, which signs the session cookies");

const redis = await createClient({ url: REDIS_URL }).on("error", console.error).connect();
const sessions = session({
  store: new RedisStore({ client: redis }),
  secret: SESSION_SECRET,
  resave: false,
  saveUninitialized: false,
  cookie: { sameSite: "lax", secure: "auto", maxAge: 24 * 60 * 60 * 1000 },
});

const app = express();
const server = createServer(app);
const io = new Server(server);

// In production, your one proxy reports whether the client uses HTTPS, which makes the cookie secure.
app.set("trust proxy", 1);
app.use(express.static("public"), express.urlencoded(), sessions);

app.post("/login", (request, response, next) => {
  // Check the user's password here.
  const name = request.body?.name;
  if (typeof name !== "string" || !name || name.length > 40) return void response.sendStatus(400);
  io.in(`session:${request.session.id}`).disconnectSockets(true);
  request.session.regenerate((error) => {
    if (error) return next(error);
    request.session.user = name;
    request.session.save((error) => (error ? next(error) : response.redirect(303, "/")));
  });
});

app.post("/logout", (request, response, next) => {
  const room = `session:${request.session.id}`;
  request.session.destroy((error) => {
    if (error) return next(error);
    // This reaches the session's tabs on all workers.
    io.in(room).disconnectSockets(true);
    response.redirect(303, "/");
  });
});

io.engine.use(sessions);

io.use((socket, next) => {
  const { session } = /** @type {import("express").Request} */ (socket.request);
  if (!session.user) return next(new Error("not signed in"));
  socket.data = { user: session.user, room: `session:${session.id}` };
  next();
});

io.on("connection", (socket) => {
  socket.join(socket.data.room);
  socket.emit("user", socket.data.user);
  socket.on("message", (text) => {
    if (typeof text === "string") io.emit("message", `${socket.data.user}: ${text.slice(0, 500)}`);
  });
});

server.listen(Number(PORT));
