// One application over TLS, behind nginx or under `starling start`, and the loads that an ordinary site has.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { copyFileSync, mkdirSync, symlinkSync, writeFileSync } from "node:fs";
import { Agent, get } from "node:https";
import { join } from "node:path";
import { createSecureContext } from "node:tls";
import { promisify } from "node:util";
import { io } from "socket.io-client";
import { issue, table } from "../../tests/support/certificates.mjs";
import { freePort } from "../../tests/support/ports.mjs";
import { freshFolder } from "../../tests/support/scratch.mjs";
import { cpuMs, descendants } from "../../tests/support/usage.mjs";
import { until } from "../../tests/support/wait.mjs";
import { sum } from "../../tests/support/report.mjs";
import { WAIT_MS } from "./servers.mjs";

const ROOM_SIZE = 10;
const PAYLOAD = "x".repeat(128);

export class Site {
  #folder = freshFolder();
  #certificate = issue("127.0.0.1");
  #agent = new Agent({ keepAlive: true, secureContext: createSecureContext({ ca: this.#certificate.cert }) });
  #url = "";
  /** The proxy comes first. @type {import("node:child_process").ChildProcess[]} */
  #children = [];
  /** @type {import("socket.io-client").Socket[][]} */
  #rooms = [];

  /** @param {string} workerPackage the folder of `starling-worker`, with its dependencies */
  constructor(workerPackage) {
    copyFileSync(new URL("site_application.cjs", import.meta.url), join(this.#folder, "server.cjs"));
    mkdirSync(join(this.#folder, "node_modules"));
    symlinkSync(workerPackage, join(this.#folder, "node_modules/starling-worker"));
    symlinkSync(join(workerPackage, "node_modules/socket.io"), join(this.#folder, "node_modules/socket.io"));
    process.once("exit", () => this.#children.forEach((child) => child.kill()));
  }

  async startNginx() {
    const [port, upstream, { certFile, keyFile }] = [await freePort(), await freePort(), this.#certificate];
    writeFileSync(join(this.#folder, "nginx.conf"), `
      daemon off; master_process off; error_log stderr crit; pid nginx.pid;
      events { worker_connections 16384; }
      http {
        access_log off;
        keepalive_requests 1000000;
        map $http_upgrade $connection_header { "" ""; default upgrade; }
        upstream application { server 127.0.0.1:${upstream}; keepalive 64; }
        server {
          listen 127.0.0.1:${port} ssl;
          ssl_protocols TLSv1.3; ssl_certificate ${certFile}; ssl_certificate_key ${keyFile};
          location / {
            proxy_pass http://application;
            proxy_http_version 1.1;
            proxy_set_header Upgrade $http_upgrade;
            proxy_set_header Connection $connection_header;
          }
        }
      }`);
    this.#spawn("nginx", ["-p", this.#folder, "-c", "nginx.conf"]);
    this.#spawn(process.execPath, ["server.cjs"], { PORT: String(upstream) });
    await this.#waitForPages(port);
  }

  /** @param {string} starling the program */
  async startStarling(starling) {
    const port = await freePort();
    writeFileSync(join(this.#folder, "starling.toml"), `log.filter = "error"\nstore.kind = "memory"\n[server]\ntls = ${table(this.#certificate)}\n`);
    this.#spawn(starling, ["start", "--config", "starling.toml", "--", process.execPath, "server.cjs"], { PORT: String(port) });
    await this.#waitForPages(port);
  }

  /** @param {string} program @param {string[]} words @param {Record<string, string>} [variables] */
  #spawn(program, words, variables) {
    const env = { ...process.env, ...variables };
    this.#children.push(spawn(program, words, { cwd: this.#folder, env, stdio: ["ignore", "ignore", "inherit"] }));
  }

  /** @param {number} port */
  async #waitForPages(port) {
    this.#url = `https://127.0.0.1:${port}`;
    const status = () => once(get(this.#url, { agent: this.#agent }), "response").then(([it]) => it.resume().statusCode, () => 0);
    await until(async () => (await status()) === 200, WAIT_MS, () => "the site to serve its page");
  }

  /** The id of the proxy, and then those of the application. */
  get pids() {
    return this.#children.flatMap(({ pid }) => [pid, ...descendants(pid)]);
  }

  /** The µs of CPU time for each unit of `work`. @param {() => Promise<number>} work resolves to its number of units */
  async cost(work) {
    const { pids } = this;
    const before = pids.map(cpuMs);
    const units = await work();
    const used = pids.map((pid, index) => (1000 * (cpuMs(pid) - before[index])) / units);
    return { total: sum(used), proxy: used[0] };
  }

  /** Fetches the page on 16 connections. @param {number} seconds */
  async pages(seconds) {
    const { stdout } = await promisify(execFile)("wrk", ["--threads=1", "--connections=16", `--duration=${seconds}s`, this.#url]);
    assert.doesNotMatch(stdout, /Non-2xx|Socket errors/);
    return Number(stdout.match(/(\d+) requests in/)[1]);
  }

  /** Adds rooms of clients that start with polling and upgrade. @param {number} clients */
  async connect(clients) {
    const rooms = Math.ceil(clients / ROOM_SIZE);
    for (let added = 0; added < rooms; added++) {
      const options = { forceNew: true, agent: this.#agent, auth: { room: `room-${this.#rooms.length}` } };
      const room = Array.from({ length: ROOM_SIZE }, () => io(this.#url, options));
      await Promise.all(room.flatMap((socket) => [once(socket, "connect"), once(socket.io.engine, "upgrade")]));
      this.#rooms.push(room);
    }
    return rooms * ROOM_SIZE;
  }

  /** Sends requests from each client in turn, one at a time. @param {number} count */
  async requests(count) {
    const clients = this.#rooms.flat();
    for (let sent = 0; sent < count; sent++) await clients[sent % clients.length].emitWithAck("request");
    return count;
  }

  /** Sends messages to each room in turn, one at a time, and returns the number of deliveries. @param {number} count */
  async messages(count) {
    for (let sent = 0; sent < count; sent++) {
      const room = this.#rooms[sent % this.#rooms.length];
      await Promise.all([...room.map((socket) => once(socket, "message")), room[0].emitWithAck("message", PAYLOAD)]);
    }
    return count * ROOM_SIZE;
  }

  async stop() {
    this.#rooms.flat().forEach((socket) => socket.close());
    this.#agent.destroy();
    await Promise.all(this.#children.map((child) => child.kill() && once(child, "exit")));
  }
}
