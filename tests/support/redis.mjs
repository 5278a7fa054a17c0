// A real redis-server of a test's own on a free loopback port, and what teams run around it: Socket.IO servers with the Redis
// adapter, and emitters.

import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { join as path } from "node:path";
import { createAdapter } from "@socket.io/redis-adapter";
import { Emitter } from "@socket.io/redis-emitter";
import { createClient } from "redis";
import { Server } from "socket.io";
import { freePorts } from "./cluster.mjs";
import { until } from "./wait.mjs";

const PATIENCE_MS = 8_000;

export class Redis {
  clients = [];
  servers = [];

  /** `user` is a line of Redis' configuration, by words. The cluster comes by TLS, everybody else without. */
  static async start(folder, password, user) {
    const redis = new Redis();
    const [{ client: port, admin: tls }] = await freePorts(1);
    const [cert, key] = ["cert.pem", "key.pem"].map((name) => path(folder, name));
    const request = ["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2"];
    request.push("-subj", "/CN=redis", "-addext", "subjectAltName=IP:127.0.0.1");
    execFileSync("openssl", [...request, "-keyout", key, "-out", cert], { stdio: "ignore" });
    Object.assign(redis, { port, tls, password, ca: cert });
    redis.flags = ["--port", port, "--bind", "127.0.0.1", "--save", "", "--appendonly", "no", "--requirepass", password];
    redis.flags.push("--tls-port", tls, "--tls-cert-file", cert, "--tls-key-file", key, "--tls-auth-clients", "no");
    redis.flags.push("--tls-ca-cert-file", cert, "--user", ...user);
    await redis.start();
    return redis;
  }

  async start() {
    this.child = spawn("redis-server", this.flags.map(String), { stdio: "ignore", cwd: "/tmp" });
    const child = this.child;
    process.once("exit", () => child.kill("SIGKILL"));
    const probe = createClient({ socket: { port: this.port, reconnectStrategy: () => 20 }, password: this.password });
    probe.on("error", () => {});
    await probe.connect();
    await probe.close();
  }

  async kill() {
    this.child.kill("SIGKILL");
    await once(this.child, "exit");
  }

  /** A connection of the official client; it comes back by itself. */
  async client() {
    const client = createClient({ socket: { port: this.port, reconnectStrategy: () => 50 }, password: this.password });
    client.on("error", () => {});
    this.clients.push(client);
    return client.connect();
  }

  async emitter() {
    return new Emitter(await this.client());
  }

  /** A Socket.IO server as it runs today, with `@socket.io/redis-adapter`. Whoever connects is in the rooms it asks for. */
  async server(options = {}) {
    const [pub, sub] = [await this.client(), await this.client()];
    const http = createServer();
    const io = new Server(http, { adapter: createAdapter(pub, sub, options) });
    io.on("connection", (socket) => {
      socket.join(socket.handshake.auth.rooms ?? []);
      socket.on("say", (room, event, ...args) => socket.to(room).emit(event, ...args));
    });
    http.listen(0, "127.0.0.1");
    await once(http, "listening");
    this.servers.push(io);
    io.url = `http://127.0.0.1:${http.address().port}`;
    io.isBack = () => pub.isReady && sub.isReady;
    // The adapter does not say when its subscriptions are made.
    await until(async () => (await pub.sendCommand(["PUBSUB", "NUMPAT"])) > 0, PATIENCE_MS, () => "the adapter to subscribe");
    return io;
  }

  async stop() {
    await Promise.all(this.servers.map((io) => io.close()));
    // What servers still have to say when they close is said first.
    await Promise.all(this.clients.map((client) => (client.isReady ? client.close() : client.destroy())));
    if (this.child.exitCode === null && this.child.signalCode === null) await this.kill();
  }
}
