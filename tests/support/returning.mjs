// Clients that come back: the official one, with a connection that can be lost, moved to another node, and kept.

import { once } from "node:events";
import { connect as dial, createServer } from "node:net";
import { io } from "socket.io-client";
import { closeLater } from "./client.mjs";
import { until } from "./wait.mjs";

/** A way to a node that can be cut without either end being told, and turned to another node. */
export class Way {
  static async to(url) {
    const way = new Way();
    way.target = new URL(url);
    way.pairs = new Set();
    way.server = createServer((near) => way.carry(near)).listen(0, "127.0.0.1");
    await once(way.server, "listening");
    way.url = `http://127.0.0.1:${way.server.address().port}`;
    return way;
  }

  carry(near) {
    const far = dial(Number(this.target.port), this.target.hostname);
    const pair = { near, far };
    this.pairs.add(pair);
    for (const [from, to] of [[near, far], [far, near]]) {
      from.on("data", (bytes) => to.write(bytes));
      from.on("error", () => {});
      from.on("close", () => {
        to.destroy();
        this.pairs.delete(pair);
      });
    }
  }

  /** The client notices that its connections are gone; the node is told nothing. */
  lose() {
    for (const { near, far } of this.pairs) {
      far.removeAllListeners("data");
      far.on("data", () => {});
      near.removeAllListeners("close");
      near.destroy();
    }
    this.pairs.clear();
  }

  /** Both ends notice. */
  cut() {
    for (const { near, far } of this.pairs) {
      near.destroy();
      far.destroy();
    }
    this.pairs.clear();
  }

  /** From now on it leads to this node. */
  turn(url) {
    this.target = new URL(url);
  }

  close() {
    this.cut();
    this.server.close();
  }
}

/** The word in the log for why this socket was given to a client that wanted to come back to another one. */
export async function whyAnew(nodes, id) {
  const said = () => nodes.flatMap((node) => node.log).find((line) => line.includes("could not come back") && line.includes(id));
  await until(said, 8_000, () => `a line about ${id} in the log`);
  return said().match(/why="?([a-z_]+)/)?.[1];
}

/** A client that asks for recovery, and what it got, in order; `closeAll` closes it. */
export class Guest {
  static async at(url, options = {}) {
    const guest = new Guest();
    guest.got = [];
    guest.connects = [];
    const socket = io(url, {
      forceNew: true,
      reconnectionDelay: 50,
      reconnectionDelayMax: 100,
      randomizationFactor: 0,
      timeout: 2_000,
      auth: { recovery: true },
      ...options,
    });
    // It would come back for ever, and its test would not end.
    guest.socket = closeLater(socket);
    guest.socket.on("connect", () => guest.note("connect", guest.socket.recovered));
    guest.socket.onAny((event, ...args) => guest.note(event, args[0]));
    await guest.connected(1);
    return guest;
  }

  note(event, value) {
    if (event === "connect") this.connects.push({ recovered: value, id: this.socket.id, at: this.got.length });
    else this.got.push([event, value]);
  }

  /** Waits until it has connected so many times; what the last time was like. */
  async connected(times, ms = 10_000) {
    await until(() => this.connects.length >= times, ms, () => `connection ${times}, had ${this.connects.length}`);
    return this.connects.at(-1);
  }

  /** The first arguments of what it got with this event. */
  values(event) {
    return this.got.filter(([name]) => name === event).map(([, value]) => value);
  }
}
