// Plays a session against a server. With equal seeds, two servers receive the same bytes apart from session ids and ports.

import { base64 } from "./sessions.mjs";
import { BINARY, Refused, TEXT, Wire } from "./wire.mjs";

/** @typedef {import("./random.mjs").Random} Random */
/** @typedef {import("./sessions.mjs").Session} Session */
/** @typedef {string | Buffer} Packet Text, or an attachment. */

/** The ack id of the event that ends a session. */
const LAST_ID = 999;
const CONTENT_TYPES = ["text/plain;charset=UTF-8", "text/plain; charset=utf-8", "application/x-www-form-urlencoded", "application/json"];

class Client {
  #url;
  #session;
  #random;
  /** The connection of all requests but the polls, whose number depends on the server. */
  #wire;
  #polls;
  #pollRequest;
  #isWebSocket = false;
  #sid;
  #received = [];

  /** @param {string} url @param {Session} session @param {Random} random @param {Random} pollRandom */
  constructor(url, session, random, pollRandom) {
    [this.#url, this.#session, this.#random] = [url, session, random];
    [this.#wire, this.#polls] = [new Wire(url, random), new Wire(url, pollRandom)];
  }

  async open() {
    if (this.#session.transport === "websocket") await this.#openWebSocket();
    else this.#decode(await this.#wire.request(this.#head("GET", "polling")));
    this.#sid = JSON.parse((await this.next()).slice(1)).sid;
    this.#pollRequest = this.#head("GET", "polling");
  }

  async upgrade() {
    await this.#openWebSocket();
    await this.send(["2probe"]);
    while ((await this.next()) !== "3probe");
    await this.send(["5"]);
  }

  /** @param {Packet[]} packets */
  async send(packets) {
    const isOld = this.#session.revision === 3;
    const asText = (packet) => (Buffer.isBuffer(packet) ? `b${isOld ? 4 : ""}${base64(this.#random, packet)}` : packet);
    if (this.#isWebSocket) {
      for (const packet of packets) {
        const isBinary = Buffer.isBuffer(packet) && !this.#random.oneIn(4);
        const data = isBinary ? Buffer.concat([Buffer.from(isOld ? [4] : []), packet]) : Buffer.from(asText(packet));
        await this.#wire.sendMessage(isBinary ? BINARY : TEXT, data);
      }
      return;
    }
    for (const rest = packets.map(asText); rest.length > 0; ) {
      const batch = rest.splice(0, 1 + this.#random.below(8));
      const body = isOld ? batch.map((text) => `${text.length}:${text}`).join("") : batch.join("\x1e");
      const lines = [...this.#head("POST", "polling"), `Content-Type: ${this.#random.pick(CONTENT_TYPES)}`];
      if (this.#random.oneIn(6)) lines.push("Expect: 100-continue");
      await this.#wire.request(lines, Buffer.from(body, this.#session.charset));
    }
  }

  /** @returns {Promise<Packet>} */
  async next() {
    while (this.#received.length === 0) {
      if (!this.#isWebSocket) this.#decode(await this.#polls.request(this.#pollRequest));
      else this.#received.push(await this.#wire.nextMessage());
    }
    const packet = this.#received.shift();
    if (packet === "1") throw new Refused("close packet");
    if (packet === "6") return this.next();
    const typeLength = this.#session.revision === 3 ? 1 : 0;
    if (Buffer.isBuffer(packet)) return packet.subarray(typeLength);
    return packet.startsWith("b") ? Buffer.from(packet.slice(1 + typeLength), "base64") : packet;
  }

  close() {
    this.#wire.close();
    this.#polls.close();
  }

  async #openWebSocket() {
    await this.#wire.request([
      ...this.#head("GET", "websocket"),
      `Connection: ${this.#random.pick(["Upgrade", "upgrade", "keep-alive, Upgrade"])}`,
      `Upgrade: ${this.#random.pick(["websocket", "WebSocket"])}`,
      `Sec-WebSocket-Version: ${this.#session.webSocketVersion ?? 13}`,
      `Sec-WebSocket-Key: ${this.#random.bytes(16).toString("base64")}`,
    ]);
    this.#isWebSocket = true;
  }

  #head(method, transport) {
    const { path, query, headers, revision, suffix = "" } = this.#session;
    const escaped = this.#sid?.replace(/^.|[-_]/g, (char) => `%${char.charCodeAt(0).toString(16)}`);
    const sid = this.#random.pick(this.#sid ? [[`sid=${this.#sid}`], [`sid=${escaped}`]] : [[], [], ["sid="]]);
    const time = this.#random.pick([[], ["t=Ob3x-_9"], ["t=1700000000.25"]]);
    // Without `b64`, a stock server sends an old client binary bodies.
    const parameters = [...query, `EIO=${revision}`, `transport=${transport}`, ...sid, ...time, ...(revision === 3 ? ["b64=1"] : [])];
    return [`${method} ${path}?${this.#random.shuffle(parameters).join("&")}${suffix} HTTP/1.1`, `Host: ${new URL(this.#url).host}`, ...headers];
  }

  #decode(body) {
    if (this.#session.revision === 4) return void this.#received.push(...String(body).split("\x1e"));
    for (let rest = String(body); rest !== ""; ) {
      const start = rest.indexOf(":") + 1;
      const end = start + Number.parseInt(rest);
      this.#received.push(rest.slice(start, end));
      rest = rest.slice(end);
    }
  }
}

/** Rewrites the JSON of a packet, because a node escapes non-ASCII text for old clients. @param {Packet} packet */
const canonical = (packet) => (Buffer.isBuffer(packet) ? packet : packet.replace(/\[.*/s, (json) => JSON.stringify(JSON.parse(json))));

/**
 * @param {string} url @param {Session} session @param {Random} random @param {Random} pollRandom
 * @returns {Promise<Packet[] | "refused">} All that the server sent after its CONNECT packet.
 */
export async function play(url, session, random, pollRandom) {
  const client = new Client(url, session, random, pollRandom);
  const { namespace, revision, transport } = session;
  const prefix = namespace === "/" ? "" : `${namespace},`;
  try {
    await client.open();
    // An old client is in the root namespace without a CONNECT packet.
    if (revision === 3) await client.next();
    if (revision === 4 || namespace !== "/") await client.send([session.connect]).then(() => client.next());
    if (transport === "upgrade") await client.upgrade();
    await client.send([...session.packets, `42${prefix}${LAST_ID}["handshake"]`]);
    const replies = [];
    do replies.push(await client.next());
    while (!String(replies.at(-1)).startsWith(`43${prefix}${LAST_ID}[`));
    return replies.map(canonical);
  } catch (error) {
    if (error instanceof Refused) return "refused";
    throw error;
  } finally {
    client.close();
  }
}
