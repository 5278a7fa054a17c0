// The chat of the Feathers guide: local and JWT authentication, and a channel for signed-in users.

import { AuthenticationService, JWTStrategy, authenticate } from "@feathersjs/authentication";
import { LocalStrategy } from "@feathersjs/authentication-local";
import { feathers } from "@feathersjs/feathers";
import { bodyParser, errorHandler, koa, rest } from "@feathersjs/koa";
import { MemoryService } from "@feathersjs/memory";
import socketio from "@feathersjs/socketio";

const worker = process.env.WORKER_OPTIONS ? await import("../worker.mjs") : undefined;

const app = koa(feathers());
app.set("authentication", {
  secret: process.env.SECRET,
  entity: "user",
  service: "users",
  authStrategies: ["jwt", "local"],
  local: { usernameField: "email", passwordField: "password", hashSize: 4 },
});
app.use(errorHandler()).use(bodyParser()).configure(rest());
app.configure(socketio((io) => void worker?.start(io)));

app.use("users", new MemoryService(), { methods: [] });
app.use("messages", new MemoryService());
const [authentication, local] = [new AuthenticationService(app), new LocalStrategy()];
authentication.register("jwt", new JWTStrategy());
authentication.register("local", local);
app.use("authentication", authentication);

const addAuthor = (context) => void (context.data.author = context.params.user.email);
app.service("messages").hooks({ around: { all: [authenticate("jwt")] }, before: { create: [addAuthor] } });

app.on("login", (_result, { connection }) => connection && app.channel("authenticated").join(connection));
app.service("messages").publish(() => app.channel("authenticated"));

for (const name of ["alice", "bob"]) {
  await app.service("users").create({ email: name, password: await local.hashPassword(`password of ${name}`, {}) });
}
await app.listen(Number(process.env.PORT), "127.0.0.1");
