// A TCP proxy in front of a node that adds latency, limits the upload rate, or holds back what the node sends.

import { connect, createServer } from "node:net";
import { listen } from "./ports.mjs";
import { pause } from "./wait.mjs";

/** Bytes that pass a rate-limited link at once. */
const SLICE = 2_000;

/**
 * Starts a proxy to `url`. `delay` is the latency in milliseconds in each direction, `upload` the client's rate in bytes a second.
 * The fields `target` and `stalled` of the result may be changed at any time.
 */
export async function slowLink(url, { delay = 0, upload = Infinity } = {}) {
  const open = new Set();
  const link = { target: url, stalled: false };

  async function relay(from, to, rate, isStalled) {
    let written = Promise.resolve();
    const later = (action) => (written = Promise.all([written, pause(delay)]).then(action));
    try {
      for await (const bytes of from.iterator({ destroyOnReturn: false })) {
        while (isStalled()) await pause(20);
        const step = rate === Infinity ? bytes.length : SLICE;
        for (let at = 0; at < bytes.length; at += step) {
          const slice = bytes.subarray(at, at + step);
          later(() => to.write(slice));
          if (rate !== Infinity) await pause((1_000 * slice.length) / rate);
        }
      }
      later(() => to.end());
    } catch {
      later(() => to.destroy());
    }
  }

  const server = createServer({ allowHalfOpen: true, noDelay: true }, (client) => {
    const { hostname: host, port } = new URL(link.target);
    const node = connect({ host, port: Number(port), allowHalfOpen: true, noDelay: true });
    for (const socket of [client, node]) {
      open.add(socket);
      socket.on("error", () => socket.destroy()).on("close", () => open.delete(socket));
    }
    relay(client, node, upload, () => false);
    relay(node, client, Infinity, () => link.stalled);
  });
  link.url = await listen(server);
  link.close = () => {
    link.stalled = false;
    open.forEach((socket) => socket.destroy());
    server.close();
  };
  return link;
}
