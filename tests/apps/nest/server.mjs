// A NestJS chat gateway with middleware, a guard and rooms. Node.js has no decorator syntax, so they are called as functions.

import "reflect-metadata";
import { Module, UseGuards } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import { SubscribeMessage, WebSocketGateway } from "@nestjs/websockets";

const worker = process.env.WORKER_OPTIONS ? await import("starling-worker/nest") : undefined;

class MemberGuard {
  canActivate(context) {
    const [socket, { room }] = context.getArgs();
    return socket.rooms.has(room);
  }
}

class ChatGateway {
  afterInit(namespace) {
    namespace.use((socket, next) => {
      socket.data.user = /^token of (\w+)$/.exec(socket.handshake.auth.token)?.[1];
      next(socket.data.user ? undefined : new Error("unauthorized"));
    });
  }

  async join(socket, room) {
    await socket.join(room);
    return socket.data.user;
  }

  message(socket, { room, text }) {
    socket.nsp.to(room).emit("message", { user: socket.data.user, text });
  }
}

const decorate = (method, ...decorators) => Reflect.decorate(decorators, ChatGateway.prototype, method, Object.getOwnPropertyDescriptor(ChatGateway.prototype, method));
decorate("join", SubscribeMessage("join"));
decorate("message", SubscribeMessage("message"), UseGuards(MemberGuard));
WebSocketGateway({ namespace: "chat" })(ChatGateway);

class AppModule {}
Module({ providers: [ChatGateway] })(AppModule);

const app = await NestFactory.create(AppModule);
if (worker) app.useWebSocketAdapter(new worker.StarlingIoAdapter(app, JSON.parse(process.env.WORKER_OPTIONS)));
app.enableShutdownHooks();
await app.listen(Number(process.env.PORT), "127.0.0.1");
