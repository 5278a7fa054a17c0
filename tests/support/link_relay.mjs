// A relay in front of a node's admin port that breaks the links of single workers. The node lists it as its `server.admin_url`.

import { once } from "node:events";
import { connect, createServer } from "node:net";

export class LinkRelay {
  #server;
  /** @type {Set<{worker?: string, sockets: import("node:net").Socket[]}>} */
  #links = new Set();
  /** @type {Map<string, "mute" | "cut">} */
  #faults = new Map();

  /** @param {() => string} admin returns the URL of the node's admin port */
  static async start(admin) {
    const relay = new LinkRelay();
    relay.#server = createServer({ noDelay: true }, (near) => relay.#carry(near, Number(new URL(admin()).port)));
    await once(relay.#server.listen(0, "127.0.0.1").unref(), "listening");
    return relay;
  }

  /** @returns {string} */
  get url() {
    return `http://127.0.0.1:${this.#server.address().port}`;
  }

  /**
   * Discards what a worker sends, without its notice. `cut` must follow.
   * @param {string} worker its name
   */
  mute(worker) {
    this.#faults.set(worker, "mute");
  }

  /**
   * Ends a worker's link, and each new one before its HELLO reaches the node, even if `restore` precedes that HELLO.
   * @param {string} worker
   */
  cut(worker) {
    this.#faults.set(worker, "cut");
    for (const link of this.#links) if (link.worker === worker) link.sockets.forEach((socket) => socket.destroy());
  }

  /** Delays what a worker sends until the returned function is called. @param {string} worker its name */
  hold(worker) {
    const sockets = [...this.#links].filter((link) => link.worker === worker).map(({ sockets: [near] }) => near.pause());
    return () => sockets.forEach((socket) => socket.resume());
  }

  /** @param {string} worker */
  restore(worker) {
    this.#faults.delete(worker);
  }

  #carry(near, port) {
    const far = connect({ host: "127.0.0.1", port, noDelay: true });
    const link = { worker: undefined, sockets: [near, far] };
    this.#links.add(link);
    const faultsAtStart = new Map(this.#faults);
    near.on("data", (bytes) => {
      link.worker ??= /"name": ?"([^"]*)"/.exec(bytes.toString("latin1"))?.[1];
      const fault = this.#faults.get(link.worker);
      if (fault === "cut" || faultsAtStart.get(link.worker) === "cut") near.destroy();
      else if (!fault) far.write(bytes);
    });
    far.on("data", (bytes) => near.write(bytes));
    near.on("error", () => {}).on("close", () => this.#links.delete(link) && far.end());
    far.on("error", () => {}).on("close", () => near.end());
  }
}
