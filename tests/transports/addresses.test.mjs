// Addresses as clients send them: paths, subprotocols, origins, and the health check on the client port.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { connect, freshRoom, join, TRANSPORTS } from "../support/client.mjs";
import { fetchRaw } from "../support/raw.mjs";
import { onClusters } from "../support/suite.mjs";
import { until } from "../support/wait.mjs";

const HANDSHAKE = "?EIO=4&transport=polling";
const status = async (url, options) => (await fetchRaw(url, options)).status;

for (const [configured, paths] of [
  ["/realtime", ["/realtime", "/realtime/", "/realtime//"]],
  ["/", ["/", "//"]],
]) {
  const environment = { STARLING_SOCKETIO__PATH: configured };
  onClusters([1], `socketio.path = "${configured}"`, (nodes) => {
    test("the stock client connects with and without the last slash", async () => {
      for (const transports of Object.values(TRANSPORTS)) {
        for (const addTrailingSlash of [true, false]) {
          await join(await connect(nodes()[0].url, { ...transports, path: configured, addTrailingSlash }), freshRoom());
        }
      }
    });

    test("only trailing slashes may differ, and the demo page still loads its client", async () => {
      const { url } = nodes()[0];
      for (const path of paths) assert.equal((await fetchRaw(url + path + HANDSHAKE)).body.toString().slice(0, 7), '0{"sid"', path);
      assert.equal(await status(`${url}${configured}x${HANDSHAKE}`), 404);
      const [, script] = (await fetchRaw(`${url}/`)).body.toString().match(/id="client" src="(.*?)"/);
      assert.equal(await status(url + script), 200);
    });
  }, [], environment);
}

onClusters([1], "WebSocket subprotocols", (nodes) => {
  test("the first is selected, on a direct connection and on an upgrade", async () => {
    for (const transports of [["websocket"], ["polling", "websocket"]]) {
      const { engine } = (await connect(nodes()[0].url, { transports, protocols: ["app.v2", "app.v1"] })).io;
      await until(() => engine.transport.name === "websocket", 8_000, () => "the upgrade");
      assert.equal(engine.transport.ws.protocol, "app.v2");
    }
  });
});

const listed = "capacitor://localhost, file://, https://*.example.com, https://Bücher.example:443/";
onClusters([1], "origins", (nodes) => {
  test("listed origins connect, and can read the response", async () => {
    for (const origin of ["capacitor://localhost", "file://", "https://a.b.example.com", "https://xn--bcher-kva.example"]) {
      const { status, headers } = await fetchRaw(`${nodes()[0].url}/socket.io/${HANDSHAKE}`, { headers: { origin } });
      assert.deepEqual([status, headers["access-control-allow-origin"]], [200, origin]);
    }
  });

  test("a native client may send the address that it dials", async () => {
    const { url } = nodes()[0];
    const { host } = new URL(url);
    for (const origin of [`ws://${host}`, `wss://${host}`, `http://${host}/`, "wss://chat.example.com"]) {
      await connect(url, { transports: ["websocket"], extraHeaders: { origin } });
    }
  });

  test("all others are refused", async () => {
    for (const origin of ["null", "ws://127.0.0.1:1", "ws://chat.example.com", "https://example.com", "capacitor://other"]) {
      const { status, headers } = await fetchRaw(`${nodes()[0].url}/socket.io/${HANDSHAKE}`, { headers: { origin } });
      assert.deepEqual([status, headers["access-control-allow-origin"]], [403, undefined], origin);
    }
  });
}, [], { STARLING_SERVER__ALLOWED_ORIGINS: listed });

describe("server.health_path", () => {
  onClusters([1], "a path of its own", (nodes) => {
    test("it responds like /readyz, with 503 once the node drains", async () => {
      const [node] = nodes();
      const health = `${node.url}/healthz`;
      assert.deepEqual(await (await fetch(health)).json(), await (await node.ask("/readyz")).json());
      const others = [status(health, { method: "HEAD" }), status(`${health}/?probe=1`), status(`${node.url}/readyz`)];
      assert.deepEqual(await Promise.all(others), [200, 200, 404]);
      node.child.kill("SIGTERM");
      await until(async () => (await status(health)) === 503, 8_000, () => "readiness to end");
      await node.stop("SIGKILL");
    });
  }, [], { STARLING_SERVER__HEALTH_PATH: "/healthz", STARLING_DRAIN__DELAY: "1m" });

  onClusters([1], "shared with Engine.IO", (nodes) => {
    test("probes and clients both use /", async () => {
      assert.equal((await (await fetch(nodes()[0].url)).json()).ok, true);
      await connect(nodes()[0].url, { path: "/" });
    });
  }, [], { STARLING_SERVER__HEALTH_PATH: "/", STARLING_SOCKETIO__PATH: "/" });
});
