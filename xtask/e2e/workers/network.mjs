// The network of one client: an HTTP agent that leads to one node, and can fail.

import { Agent } from "node:http";
import { connect } from "node:net";
import { Duplex } from "node:stream";

export class Network extends Agent {
  #port;
  #offline = false;
  #silent = false;
  #streams = new Set();

  /** Sends later connections to this URL. */
  route(url) {
    this.#port = Number(new URL(url).port);
  }

  /** Discards all bytes. The node will not see the open connections end. */
  silence() {
    this.#silent = true;
  }

  /** Breaks the open connections, and refuses new ones. */
  cut() {
    this.#offline = true;
    for (const stream of this.#streams) stream.destroy(new Error("the network is down"));
  }

  restore() {
    this.#offline = this.#silent = false;
  }

  createConnection(_options, done) {
    if (this.#offline) return void setImmediate(done, new Error("the network is down"));
    const tcp = connect({ host: "127.0.0.1", port: this.#port, noDelay: true });
    const stream = new Duplex({
      read() {},
      writev: (parts, written) => {
        if (passes() && tcp.writable) tcp.write(Buffer.concat(parts.map(({ chunk }) => chunk)));
        written();
      },
      final: (ended) => {
        if (passes()) tcp.end();
        ended();
      },
      destroy: (error, destroyed) => {
        this.#streams.delete(stream);
        if (!this.#silent) tcp.destroy();
        destroyed(error);
      },
    });
    const passes = () => !this.#silent && !stream.destroyed;
    tcp.on("data", (bytes) => passes() && stream.push(bytes));
    tcp.on("end", () => passes() && stream.push(null));
    tcp.on("error", (error) => passes() && stream.destroy(error));
    this.#streams.add(stream);
    // The HTTP client removes its own listener when a response is complete.
    return stream.on("error", () => {});
  }
}
