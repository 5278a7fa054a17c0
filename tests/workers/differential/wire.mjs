// HTTP requests and WebSocket frames on plain TCP, because client libraries would normalize the bytes under test.

import { connect } from "node:net";

/** @typedef {import("./random.mjs").Random} Random */

const IDLE_MS = 20_000;
export const [TEXT, BINARY] = [1, 2];
const [CONTINUATION, CLOSE, PING, PONG, FINAL, MASKED] = [0, 8, 9, 10, 0x80, 0x80];

/** The server has refused a request or closed the connection. */
export class Refused extends Error {}

export class Wire {
  #socket;
  #chunks;
  #random;
  #input = Buffer.alloc(0);

  /** @param {string} url @param {Random} random Chooses the framing. */
  constructor(url, random) {
    this.#socket = connect({ port: new URL(url).port, host: "127.0.0.1", noDelay: true }).on("error", () => {});
    this.#socket.setTimeout(IDLE_MS, () => this.#socket.destroy(new Error(`no input for ${IDLE_MS} ms`)));
    this.#chunks = this.#socket[Symbol.asyncIterator]();
    this.#random = random;
  }

  close() {
    this.#socket.destroy();
  }

  /** Sends a request, and returns the body of a 200 or a 101. @param {string[]} lines @param {Buffer} [body] */
  async request(lines, body) {
    const [framing, ...data] = body ? this.#frameBody(body) : [];
    const [first, ...headers] = framing ? [...lines, framing] : lines;
    const lowercase = (line) => line.replace(/^[^:]*/, (name) => name.toLowerCase());
    const head = [first, ...(this.#random.oneIn(2) ? headers : headers.map(lowercase)), "", ""].join("\r\n");
    await this.#write(Buffer.concat([head, ...data].map((part) => Buffer.from(part))));
    for (;;) {
      while (!this.#input.includes("\r\n\r\n")) await this.#receive();
      const response = String(await this.#take(this.#input.indexOf("\r\n\r\n") + 4));
      const status = Number(response.split(" ")[1]);
      if (status > 200) throw new Refused(`status ${status}`);
      if (status !== 100) return this.#take(Number(response.match(/^content-length: (\d+)/im)?.[1] ?? 0));
    }
  }

  /** Sends a WebSocket message, in fragments with pings between them or whole. @param {number} opcode @param {Buffer} data */
  async sendMessage(opcode, data) {
    const parts = this.#random.oneIn(3) ? this.#random.split(data) : [data];
    const frames = parts.flatMap((part, index) => [
      ...(this.#random.oneIn(8) ? [this.#frame(FINAL | this.#random.pick([PING, PONG]), this.#random.bytes(3))] : []),
      this.#frame((index === 0 ? opcode : CONTINUATION) | (index === parts.length - 1 ? FINAL : 0), part),
    ]);
    await this.#write(Buffer.concat(frames));
  }

  /** @returns {Promise<string | Buffer>} The next WebSocket message. */
  async nextMessage() {
    for (;;) {
      const [first, size] = await this.#take(2);
      const long = size >= 126 && (await this.#take(size === 126 ? 2 : 8));
      const data = await this.#take(long ? Number.parseInt(long.toString("hex"), 16) : size);
      if (first === (FINAL | CLOSE)) throw new Refused("close frame");
      if (first !== (FINAL | PONG)) return first === (FINAL | TEXT) ? String(data) : data;
    }
  }

  #frameBody(body) {
    if (this.#random.oneIn(2)) return [`Content-Length: ${body.length}`, body];
    const chunks = this.#random.split(body).filter(({ length }) => length > 0);
    return ["Transfer-Encoding: chunked", ...chunks.flatMap((chunk) => [`${chunk.length.toString(16)}\r\n`, chunk, "\r\n"]), "0\r\n\r\n"];
  }

  #frame(first, data) {
    const { length } = data;
    const size = length < 126 ? [MASKED | length] : [MASKED | 126, length >> 8, length & 0xff];
    if (length > 0xffff) throw new Error("the test sends no frame of this size");
    const mask = this.#random.bytes(4);
    return Buffer.concat([Buffer.from([first, ...size]), mask, data.map((byte, index) => byte ^ mask[index % 4])]);
  }

  async #write(data) {
    for (const piece of this.#random.split(data)) await new Promise((written) => this.#socket.write(piece, written));
  }

  async #receive() {
    const { value } = await this.#chunks.next().catch((error) => (error.code ? {} : Promise.reject(error)));
    if (!value) throw new Refused("connection closed");
    this.#input = Buffer.concat([this.#input, value]);
  }

  async #take(length) {
    while (this.#input.length < length) await this.#receive();
    const taken = this.#input.subarray(0, length);
    this.#input = this.#input.subarray(length);
    return taken;
  }
}
