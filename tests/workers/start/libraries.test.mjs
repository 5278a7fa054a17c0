// Imitates the requests and packets of each library in docs/reference/clients.md, with its default options.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { request } from "node:http";
import { test } from "node:test";
import { WebSocket } from "ws";
import { Application } from "./harness.mjs";
import { edit, linked, restart, start } from "./service.mjs";

/** The close code with which `ws` reports a stream that has ended without a close frame. */
const NO_FRAME = 1006;
const GOING_AWAY = 1001;

const ECHO = `
  const server = require("http").createServer();
  require("socket.io")(server).on("connection", (socket) => socket.on("echo", (value, ack) => ack(value)));
  server.listen(PORT);`;

class Client {
  packets = [];
  code;
  #apps;
  #agent;
  #session = "";
  #socket;

  /** `apps` has two instances: the first receives the handshake, and the second all later requests. */
  constructor(apps, agent) {
    [this.#apps, this.#agent] = [apps, agent];
  }

  async handshake(query = "") {
    this.#session = `&sid=${JSON.parse((await this.#request("GET", undefined, query)).slice(1)).sid}`;
  }

  post(packet) {
    return this.#request("POST", packet);
  }

  async poll() {
    this.packets.push(...(await this.#request("GET")).split("\x1e"));
  }

  async open({ headers = this.#headers(), perMessageDeflate = false } = {}) {
    this.#socket = new WebSocket(this.#url("websocket"), { headers, perMessageDeflate });
    this.#socket.on("message", (bytes) => this.packets.push(String(bytes))).on("close", (code) => (this.code = code));
    await once(this.#socket, "open");
  }

  async probe(options) {
    await this.open(options);
    this.send("2probe");
    await this.received("3probe");
  }

  send(...packets) {
    for (const packet of packets) this.#socket.send(packet);
  }

  received(start) {
    return this.#apps[0].until(() => this.packets.some((packet) => packet.startsWith(start)));
  }

  #headers() {
    return this.#agent ? { "user-agent": this.#agent } : {};
  }

  #url(transport) {
    return `${this.#apps[this.#session ? 1 : 0].url}/socket.io/?EIO=4&transport=${transport}${this.#session}`;
  }

  async #request(method, body, query = "") {
    const sent = request(this.#url("polling") + query, { method, headers: this.#headers(), agent: false });
    const [response] = await once(sent.end(body), "response");
    assert.equal(response.statusCode, 200);
    return (await response.toArray()).join("");
  }
}

/** @type {Record<string, {agent?: string, code: number, connect: (client: Client) => Promise<void>}>} */
const LIBRARIES = {
  "Elephant.io": {
    agent: "Elephant.io/*",
    code: GOING_AWAY,
    async connect(client) {
      await client.handshake("&t=QBUICtu");
      await client.post("40");
      await client.poll();
      assert.match(client.packets[0], /^40/, "the library fails unless its first poll has the reply to CONNECT");
      await client.open();
      client.send("5");
    },
  },
  SocketIOClient: {
    code: NO_FRAME,
    async connect(client) {
      await client.handshake();
      await client.post("40");
      await client.open();
      client.send("5");
    },
  },
  "socket.io-client-java": {
    agent: "okhttp/3.13.1",
    code: NO_FRAME,
    async connect(client) {
      await client.handshake();
      await Promise.all([client.post("40"), client.poll(), client.probe()]);
      client.send("5");
    },
  },
  socket_io_client: {
    agent: "Dart/3.12 (dart:io)",
    code: GOING_AWAY,
    async connect(client) {
      await client.open({ perMessageDeflate: true });
      await client.received("0");
      client.send("40");
    },
  },
  "socket.io-client-cpp": {
    agent: "WebSocket++/0.8.2",
    code: GOING_AWAY,
    async connect(client) {
      await client.open();
      await client.received("0");
      client.send("40");
    },
  },
  "go.socket.io": {
    agent: "Go-http-client/1.1",
    code: NO_FRAME,
    async connect(client) {
      await client.handshake("&sid=");
      await client.probe({ headers: {} });
      client.send("5", "40");
    },
  },
  rust_socketio: {
    code: NO_FRAME,
    async connect(client) {
      await client.handshake("&t=998445248");
      await client.probe();
      client.send("5", "3", "40");
    },
  },
  "python-socketio": {
    agent: "python-requests/2.32.3",
    code: GOING_AWAY,
    async connect(client) {
      await client.handshake("&t=1700000000.25");
      await client.probe({ headers: {} });
      client.send("5", "40");
    },
  },
  "ws without a user agent": {
    code: GOING_AWAY,
    async connect(client) {
      await client.handshake();
      await client.probe({ perMessageDeflate: true });
      client.send("5", "40");
    },
  },
  "SocketIOClient without polling": {
    code: NO_FRAME,
    async connect(client) {
      await client.open();
      await client.received("0");
      client.send("40");
    },
  },
};

test("each library connects with and without sticky sessions, and can notice a deploy", async (t) => {
  const apps = [await Application.create(t), await Application.create(t)];
  const meshOf = ({ port }) => `127.0.0.1:${port + 10}`;
  const cluster = { STARLING_CLUSTER: apps.map(meshOf).join(), STARLING_SECRET: randomBytes(32).toString("hex") };
  for (const app of apps) {
    edit(app, ECHO);
    start(app, [], { ...cluster, STARLING_CLUSTER__MESH_LISTEN: meshOf(app) });
  }
  await Promise.all(apps.map((app) => linked(app)));
  const clients = [];
  for (const [library, { agent, code, connect }] of Object.entries(LIBRARIES)) {
    for (const second of apps) {
      const client = new Client([apps[0], second], agent);
      await connect(client);
      await client.received("40");
      client.send('421["echo",7]');
      await client.received("431[7]");
      clients.push({ name: `${library} at ${second === apps[0] ? "one instance" : "two"}`, client, code });
    }
  }
  for (const app of apps) await restart(app);
  await apps[0].until(() => clients.every(({ client }) => client.code));
  assert.deepEqual(clients.map(({ name, client }) => [name, client.code]), clients.map(({ name, code }) => [name, code]));
});
