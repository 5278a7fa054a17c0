// An application behind the gateway, for tests: an HTTP server that notes what it is asked and answers what the test says.

import { createHmac, randomBytes } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { writeFileSync } from "node:fs";

/** The signature that a body must come with. */
export const signature = (secret, second, body) =>
  `v1=${createHmac("sha256", secret).update(`${second}.`).update(body).digest("hex")}`;

export class Backend {
  /** Every call so far, as `{body, headers, raw}`, in the order in which they came. */
  calls = [];
  /** What a call is answered with: an object is sent as JSON; a function gets the response and does as it likes. */
  answer = () => ({});

  /** Writes a secret of its own to `file`. */
  constructor(file) {
    this.secret = randomBytes(32).toString("hex");
    writeFileSync(file, `${this.secret}\n`, { mode: 0o600 });
  }

  async start(port = this.port ?? 0) {
    this.server = createServer((request, response) => this.#serve(request, response)).listen(port, "127.0.0.1");
    await once(this.server, "listening");
    this.port = this.server.address().port;
    this.url = `http://127.0.0.1:${this.port}/hooks`;
  }

  /** Is gone at once, as a process that was killed. */
  stop() {
    this.server.closeAllConnections();
    return new Promise((done) => this.server.close(done));
  }

  /** The bodies of the calls of one type, or about one event. */
  asked = (type, event) =>
    this.calls.map(({ body }) => body).filter((body) => body.type === type && (!event || body.event === event));

  async #serve(request, response) {
    const parts = [];
    for await (const part of request) parts.push(part);
    const raw = Buffer.concat(parts);
    const body = JSON.parse(raw);
    this.calls.push({ body, headers: request.headers, raw });
    const answer = await this.answer(body);
    if (typeof answer === "function") return answer(response);
    response.setHeader("content-type", "application/json").end(JSON.stringify(answer));
  }
}
