import { Module } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import type { NestExpressApplication } from "@nestjs/platform-express";
import { StarlingIoAdapter } from "starling-worker/nest";
import { ChatGateway } from "./chat.gateway.js";

@Module({ providers: [ChatGateway] })
class AppModule {}

const app = await NestFactory.create<NestExpressApplication>(AppModule);
// With `resume`, clients stay connected when this process stops, and another one takes over their sockets.
app.useWebSocketAdapter(new StarlingIoAdapter(app, { resume: true }));
app.useStaticAssets("public");
app.enableShutdownHooks();
await app.listen(process.env.PORT ?? 3000);
