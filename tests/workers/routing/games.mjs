// A cluster of instances that each run the game server in `game`, and its players.

import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { delimiter } from "node:path";
import { fileURLToPath } from "node:url";
import { io } from "socket.io-client";
import { Application, inPackage } from "../start/harness.mjs";
import { clusterOf } from "../start/service.mjs";

const PYTHONPATH = [inPackage("../python/src"), inPackage("../python")].join(delimiter);
const path = (name) => fileURLToPath(new URL(`game/${name}`, import.meta.url));
export const SERVERS = {
  "Node.js": [process.execPath, path("server.cjs")],
  asyncio: [process.env.WORKER_PYTHON, "-B", path("asgi_server.py")],
  Flask: [process.env.WORKER_PYTHON, "-B", path("flask_server.py")],
};
const RULES = [
  "event:join[0].game",
  "event:watch[0].game",
  "event:guess[0]",
  "emit:created[0].pin",
  "ack:open[0]",
  "auth:game",
  "query:game",
  "path:/games/:key",
  "request:/peek[0].game",
  "reply:/games[0].id",
];

export const newGame = () => randomUUID();
export const ask = (socket, ...event) => socket.timeout(60_000).emitWithAck(...event);
export const join = (socket, game) => ask(socket, "join", { game });

export class Games {
  instances = [];
  #sockets = [];

  /** Each instance has one process, which gets the clients of that instance until they name another's key. */
  async start(command, { flags = [], variables = {} } = {}) {
    this.instances = await Promise.all([Application.create(), Application.create()]);
    const addresses = this.instances.map((app) => clusterOf(app).STARLING_CLUSTER);
    const shared = { ...clusterOf(this.instances[0]), STARLING_CLUSTER: addresses.join(), PYTHONPATH, ...variables };
    const words = [...RULES.flatMap((rule) => ["--route-by", rule]), ...flags, "--", ...command];
    for (const [index, app] of this.instances.entries())
      app.start(words, { ...shared, STARLING_CLUSTER__MESH_LISTEN: addresses[index] });
    await Promise.all(this.instances.map((app) => app.serving()));
    await this.linked(2);
    return this;
  }

  linked(count) {
    const isLinked = ({ nodes }) => nodes.length === 2 && nodes.every(({ workers }) => workers.length === count);
    return this.until(async () => isLinked(await this.#admin("/api/workers")));
  }

  async stop() {
    for (const socket of this.#sockets) socket.disconnect();
    await Promise.all(this.instances.map((app) => app.kill()));
  }

  until(condition) {
    return this.instances[0].until(condition);
  }

  /** A connected client of an instance. It records the moves that it hears in `heard`, and its `disconnects`. */
  async player(instance, { namespace = "/", ...options } = {}) {
    const socket = io(this.instances[instance].url + namespace, { forceNew: true, ...options });
    Object.assign(socket, { heard: [], disconnects: [] });
    socket.on("said", (move) => socket.heard.push(move));
    socket.on("disconnect", (reason) => socket.disconnects.push(reason));
    this.#sockets.push(socket);
    await once(socket, "connect");
    return socket;
  }

  /** Opens a new game through an instance, and returns it with its first player and its process. */
  async hosted(instance, options) {
    const game = newGame();
    const host = await this.player(instance, options);
    return { game, host, pid: (await join(host, game)).pid };
  }

  /** The JSON in the response of an instance. A request with a body is a POST. */
  async request(instance, path, body) {
    const isJson = body && !(body instanceof URLSearchParams);
    const content = isJson ? { body: JSON.stringify(body), headers: { "content-type": "application/json" } } : { body };
    return (await fetch(this.instances[instance].url + path, body && { method: "POST", ...content })).json();
  }

  /** The process that gets a request whose URL has no key. */
  async pid(instance, headers) {
    return (await fetch(`${this.instances[instance].url}/pid`, { headers })).json();
  }

  async metrics(instance) {
    return (await fetch(`${this.instances[instance].admin[1]}/metrics`)).text();
  }

  status() {
    return this.instances[0].command(["status", ...this.instances[0].admin]);
  }

  async #admin(path) {
    return (await fetch(this.instances[0].admin[1] + path)).json();
  }
}
