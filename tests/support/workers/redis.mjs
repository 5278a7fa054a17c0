// A Redis server for the tests of one file, and stock servers with the Redis adapter.

import { spawn } from "node:child_process";
import { createServer } from "node:http";
import { createAdapter } from "@socket.io/redis-adapter";
import { createClient } from "redis";
import { Server } from "socket.io";
import { freePort, listen } from "../ports.mjs";
import { freshFolder } from "../scratch.mjs";
import { defer } from "./harness.mjs";

export async function startRedis(...flags) {
  const port = await freePort();
  const args = ["--bind", "127.0.0.1", "--port", String(port), "--save", "", ...flags];
  const child = spawn("redis-server", args, { stdio: "ignore", cwd: freshFolder() });
  child.unref();
  process.once("exit", () => child.kill("SIGKILL"));

  async function connect() {
    const client = createClient({ url: `redis://127.0.0.1:${port}` }).on("error", () => {});
    defer(() => client.close());
    return client.connect();
  }

  async function startServer(setUp) {
    const [http, publisher, subscriber] = [createServer(), await connect(), await connect()];
    const io = new Server(http, { adapter: createAdapter(publisher, subscriber) });
    setUp(io);
    defer(() => io.close());
    const [url] = await Promise.all([listen(http), subscriber.ping()]);
    return { io, url };
  }

  return { port, connect, startServer };
}
