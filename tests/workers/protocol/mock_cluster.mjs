// A real worker on the virtual clock, linked to mock nodes. Node N above 0 supervises the mock worker `peerN`.

import { createServer } from "node:http";
import { Server } from "socket.io";
import { argumentsOf, encodeValue } from "../../../worker/js/dist/wire/packet.js";
import { Reader, Splitter } from "../../../worker/js/dist/wire/reader.js";
import { Writer } from "../../../worker/js/dist/wire/writer.js";
import { listen } from "../../support/ports.mjs";
import { advance, every, reach, settle } from "./clock.mjs";

const { useStarling } = await import("../../../worker/js/dist/index.js");

export const KIND = { hello: 65, broadcast: 73, broadcastAck: 74, publish: 78, relay: 81, sync: 82, ping: 86, syncConnection: 106, timings: 107 };
const REPLAY = { events: [], rooms: [], retain: [] };
const SETTINGS = { path: "/socket.io/", max_payload: 1e6, allow_eio3: false, history: ["chat"], ping_ms: 250, ping_interval_ms: 25_000, ping_timeout_ms: 20_000, replay: REPLAY, values: true };
export const w = new Writer();

export class MockNode {
  settings = SETTINGS;
  revision = 7;
  /** The worker's current link, with `write` and `destroy`. */
  link;
  workers;
  #frames = [];
  /** The frames that wait while the node is paused. */
  #unread;
  #server = createServer().on("upgrade", (_request, socket) => this.upgrade(socket));

  constructor(number, nodes) {
    Object.assign(this, { number, nodes });
  }

  async start() {
    this.url = await listen(this.#server);
    this.workers = this.nodes.slice(1).map(({ number }) => `peer${number}`);
  }

  stop() {
    this.#server.close();
    this.link?.destroy();
  }

  upgrade(socket) {
    if (this.isPaused) return void socket.on("error", () => {}).resume().on("end", () => socket.end());
    const headers = `Connection: Upgrade\r\nUpgrade: starling-worker/1\r\nStarling-Node: ${this.number}\r\nStarling-Revision: ${this.revision}`;
    const splitter = new Splitter();
    socket.write(`HTTP/1.1 101 Switching Protocols\r\n${headers}\r\n\r\n`);
    socket.on("error", () => {}).on("end", () => socket.end());
    socket.on("data", (chunk) => this.read(socket, chunk, splitter));
  }

  read(link, bytes, splitter = new Splitter()) {
    splitter.push(bytes);
    for (let reader; (reader = splitter.next());) {
      const body = Buffer.from(Array.from({ length: reader.remaining }, () => reader.u8()));
      if (this.#unread) this.#unread.push([link, body]);
      else this.handle(link, body);
    }
  }

  handle(link, body) {
    const [kind, fields] = [body[0], new Reader(body, 1)];
    this.#frames.push(body);
    if (kind === KIND.hello) {
      this.link = link;
      this.send(w.begin(1).json({ node: this.number, name: `node${this.number}`, settings: this.settings }));
      this.send(w.begin(32).u32(0).u32(0));
      this.list(this.workers);
    } else if (kind === KIND.sync || kind === KIND.syncConnection) {
      this.send(w.begin(13).u32(fields.u32()).json({}));
    } else if (kind === KIND.broadcastAck) {
      const request = fields.u32();
      this.send(w.begin(13).u32(request).json({ count: 1 }));
      this.send(w.begin(14).u32(request).packet({ text: `31[${this.number}]`, attachments: [] }));
    } else if (kind === KIND.relay) {
      const [peer, [{ request }]] = [fields.str(), argumentsOf(new Reader(fields.bytes()).packet())];
      const isRunning = this.workers.includes(peer) && !this.nodes[peer.slice(4)]?.isPaused;
      if (request && isRunning) this.relay(peer, { type: "response", request, body: [{ id: peer, rooms: [] }] });
    }
  }

  /** The fields of each frame of a kind that the node has handled. */
  received(kind) {
    return this.#frames.filter((body) => body[0] === kind).map((body) => new Reader(body, 1));
  }

  send(writer) {
    if (!this.isPaused) this.link?.write(writer.finish());
  }

  relay(sender, message) {
    this.send(w.begin(12).str(sender).nestedPacket(encodeValue(message)));
  }

  list(workers, members = this.nodes) {
    const nodes = members.map(({ number, url }) => ({ node: number, name: `node${number}`, admin: new URL(url).host }));
    const own = workers.filter((worker) => worker === `peer${this.number}`);
    this.workers = workers;
    this.send(w.begin(2).json({ nodes, workers, own, guarded: false, draining: false }));
  }

  drop(worker) {
    this.list(this.workers.filter((other) => other !== worker));
  }

  get isPaused() {
    return this.#unread !== undefined;
  }

  /** Pauses the node and its worker. */
  pause() {
    this.send(w.begin(17));
    this.#unread = [];
  }

  resume() {
    const unread = this.#unread;
    this.#unread = undefined;
    this.send(w.begin(17));
    for (const [link, body] of unread) this.handle(link, body);
  }
}

export async function mockCluster(t, size, create = (number, nodes) => new MockNode(number, nodes), options = {}) {
  const [nodes, io, warnings] = [[], new Server(), []];
  io.on("connection", () => {});
  while (nodes.length < size) nodes.push(create(nodes.length, nodes));
  for (const node of nodes) await node.start();
  const stopPings = every(250, () => nodes.forEach((node) => node.send(w.begin(17))));
  const starling = await useStarling(io, { ...options, url: nodes[0].url, onWarning: ({ message }) => warnings.push(message) });
  t.after(async () => {
    stopPings();
    for (const node of nodes) node.stop();
    for (const closing = watch(starling.close({ window: 0 })); closing.isPending;) await advance(250);
  });
  await settle();
  return { io, starling, nodes, warnings };
}

/** Returns the function with which all these clients send an event together. */
export async function connectClients(io, node, count) {
  const [conns, expected] = [Array.from({ length: count }, (_, index) => index + 1), io.sockets.sockets.size + count];
  const send = (frameOf) => node.link.write(Buffer.concat(conns.map((conn) => frameOf(conn).finish())));
  const handshake = { method: "GET", url: "/socket.io/", headers: [], address: "127.0.0.1", transport: "websocket", protocol: 4 };
  send((conn) => w.begin(3).u64(conn).json(handshake));
  await settle();
  send((conn) => w.begin(4).u64(conn).str("/").str(`id${node.number}-${conn}`).packet({ text: "0", attachments: [] }));
  await reach(() => io.sockets.sockets.size === expected);
  await settle();
  return (event) => send((conn) => w.begin(5).u64(conn).packet({ text: `2["${event}"]`, attachments: [] }));
}

/** The state of a promise, as `{ isPending }`, `{ value }` or `{ error }`. */
export function watch(promise) {
  const state = { isPending: true };
  const end = (outcome) => delete Object.assign(state, outcome).isPending;
  promise.then((value) => end({ value }), (error) => end({ error: error.message }));
  return state;
}

export const fetchIds = (target) => watch(target.fetchSockets().then((all) => all.map(({ id }) => id).sort()));
export const fetchAcks = (io, ms = 60_000) => watch(io.timeout(ms).emitWithAck("question").then((all) => all.sort()));
