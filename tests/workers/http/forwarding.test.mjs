// A worker, a hook and a page get the same forwarding headers, and a client chooses none of them.

import assert from "node:assert/strict";
import { once } from "node:events";
import { Agent, createServer, get } from "node:http";
import { after, describe, test } from "node:test";
import { Backend } from "../../support/backend.mjs";
import { balancers } from "../../support/balancers.mjs";
import { listen } from "../../support/ports.mjs";
import { saved } from "../../support/scratch.mjs";
import { startCluster } from "../../support/cluster.mjs";
import { connect, defer, eventually, sharedNodes, startWorker } from "../../support/workers/harness.mjs";

const [PROXY, STRANGER, COLLEAGUE] = ["127.0.0.1", "127.0.0.2", "127.0.0.3"];
const TRUST = `server.trusted_proxies = ["${PROXY}", "${COLLEAGUE}", "10.0.0.0/8"]`;
const CLAIMS = {
  "x-forwarded-for": "192.0.2.66",
  "x-forwarded-proto": "https",
  "x-forwarded-host": "other.test",
  "x-forwarded-port": "443",
  "x-forwarded-prefix": "/other",
  "x-forwarded-ssl": "on",
  "x-real-ip": "192.0.2.66",
  x_forwarded_for: "192.0.2.66",
  forwarded: "for=192.0.2.66;proto=https",
};

/** @param {Record<string, string>} headers */
const forwarding = (headers) => Object.fromEntries(Object.entries(headers).filter(([name]) => name in CLAIMS));

/** The headers that the node always sets. @param {{url: string}} front @param {string} address */
const own = ({ url }, address) => ({
  "x-forwarded-for": address,
  "x-forwarded-proto": "http",
  "x-forwarded-host": new URL(url).host,
});

const pages = createServer(({ headers }, response) => response.end(JSON.stringify(headers)));
const upstream = await listen(pages);
after(() => pages.close());

/** Asserts that a page and the handshakes of both transports get `expected`, for a client that connects from `from`. */
async function assertSeen(io, front, from, extraHeaders, expected) {
  const agent = new Agent({ localAddress: from });
  const [page] = await once(get(front.url, { agent, headers: extraHeaders }), "response");
  assert.deepEqual(forwarding(JSON.parse(Buffer.concat(await page.toArray()))), expected);
  for (const transport of ["polling", "websocket"]) {
    const client = await connect(front, { transports: [transport], agent, extraHeaders });
    const { handshake } = io.sockets.sockets.get(client.id);
    assert.deepEqual([handshake.address, forwarding(handshake.headers)], [expected["x-forwarded-for"], expected]);
    client.disconnect();
  }
}

describe("forwarding headers", () => {
  const nodes = sharedNodes(1, `${TRUST}\nserver.upstream = "${upstream}"`);

  test("a client's own are replaced, and the log names the setting for a proxy", async () => {
    const [{ io }, [node]] = [await startWorker(nodes), nodes];
    for (const sent of [{}, CLAIMS]) await assertSeen(io, node, STRANGER, sent, own(node, STRANGER));
    await eventually(() => node.log.some((line) => line.includes("server.trusted_proxies") && line.includes(STRANGER)));
  });

  test("a trusted proxy's pass, with one address for the client", async () => {
    const [{ io }, [node]] = [await startWorker(nodes), nodes];
    const passed = Object.fromEntries(Object.entries(CLAIMS).filter(([name]) => !name.includes("_")));
    await assertSeen(io, node, PROXY, CLAIMS, passed);
    await assertSeen(io, node, PROXY, { "x-real-ip": "192.0.2.7" }, { ...own(node, PROXY), "x-real-ip": "192.0.2.7" });
    await assertSeen(io, node, PROXY, { "x-forwarded-for": "10.20.0.7, 10.0.0.1" }, own(node, "10.20.0.7"));
  });

  test("a proxy that only appends to X-Forwarded-For lets no other address through", async () => {
    const [{ io }, [node]] = [await startWorker(nodes), nodes];
    for (const [address, quoted] of [["198.51.100.7", "198.51.100.7"], ["2001:db8::7", '"[2001:db8::7]"']]) {
      const sent = {
        "x-forwarded-for": `é, 192.0.2.66, ${address}`,
        "x-real-ip": "192.0.2.66",
        forwarded: `for=${quoted}, For="192.0.2.66"`,
      };
      const expected = { ...own(node, address), "x-real-ip": address, forwarded: `for=${quoted};proto=http` };
      await assertSeen(io, node, PROXY, sent, expected);
    }
  });

  for (const [name, start] of Object.entries(balancers)) {
    test(`the documented ${name} file removes a client's own, also inside a trusted network`, async () => {
      const [{ io }, proxy] = [await startWorker(nodes), await start(nodes)];
      defer(proxy.close);
      for (const from of [STRANGER, COLLEAGUE]) {
        await assertSeen(io, proxy, from, CLAIMS, { ...own(proxy, from), "x-real-ip": from });
      }
    });
  }

  test("a hook gets the same", async () => {
    const secret = saved("");
    const backend = new Backend(secret);
    backend.answer = () => ({ user: "ann" });
    await backend.start();
    defer(() => backend.stop());
    const hook = `url = "${backend.url}"\nsecret_file = "${secret}"\nhooks = ["connect"]`;
    const config = saved(`[backend]\n${hook}\nheaders = ${JSON.stringify(Object.keys(CLAIMS))}\n[[namespace]]\nname = "/"`);
    const { nodes: [node], stop } = await startCluster(1, ["--config", config]);
    defer(() => node.stop("SIGKILL").then(stop));
    for (const transport of ["polling", "websocket"]) await connect(node, { transports: [transport], extraHeaders: CLAIMS });
    assert.deepEqual(backend.asked("connect").map(({ headers }) => headers), [own(node, PROXY), own(node, PROXY)]);
  });
});
