// A balancer that gives every new connection to the node with the fewest, as `balance leastconn` does: bytes, no HTTP.

import { once } from "node:events";
import { connect, createServer } from "node:net";

/** Starts one before `nodes`, a list that may grow. Ends with `close`. */
export async function leastconn(nodes) {
  const open = new Map();
  const sockets = new Set();
  const server = createServer((client) => {
    const node = nodes.toSorted((a, b) => (open.get(a) ?? 0) - (open.get(b) ?? 0))[0];
    open.set(node, (open.get(node) ?? 0) + 1);
    const { hostname, port } = new URL(node.url);
    const onward = connect(Number(port), hostname);
    for (const [one, other] of [[client, onward], [onward, client]]) {
      sockets.add(one);
      one.setNoDelay(true);
      one.pipe(other);
      one.on("error", () => other.destroy());
      one.on("close", () => {
        sockets.delete(one);
        other.destroy();
      });
    }
    onward.on("close", () => open.set(node, open.get(node) - 1));
  });
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  const close = () => {
    sockets.forEach((socket) => socket.destroy());
    return new Promise((closed) => server.close(closed));
  };
  return { url: `http://127.0.0.1:${server.address().port}`, close };
}
