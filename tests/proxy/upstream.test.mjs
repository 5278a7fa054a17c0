// `server.upstream`: a node in front of an HTTP server.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import http from "node:http";
import https from "node:https";
import net from "node:net";
import { text } from "node:stream/consumers";
import { after, before, describe, test } from "node:test";
import { WebSocket, WebSocketServer } from "ws";
import { issue, table } from "../support/certificates.mjs";
import { connect } from "../support/client.mjs";
import { starling, startCluster } from "../support/cluster.mjs";
import { withNodes } from "../support/configured.mjs";
import { freePort, listen } from "../support/ports.mjs";
import { fetchRaw } from "../support/raw.mjs";
import { until } from "../support/wait.mjs";

const eventually = (condition) => until(condition, 30_000, () => String(condition));

/** Describes each request in its response. A test responds to `/manual` itself. */
function application(request, response) {
  const { method, url, headers } = request;
  if (url === "/manual") this.emit("manual", request, response);
  else text(request).then((body) => response.end(JSON.stringify({ method, url, headers, body })), () => {});
}

const app = http.createServer(application).unref();
new WebSocketServer({ server: app, path: "/live" }).on("connection", (ws, { headers }) => {
  ws.on("message", (data) => ws.send(data)).send(headers["x-forwarded-proto"]);
});
const upstream = await listen(app);
const withUpstream = (settings, body) => withNodes(1, `server.upstream = "${upstream}"\n${settings}`, ([node]) => body(node));
const seen = async (url, options) => JSON.parse((await fetchRaw(url, options)).body);

/** Sends a request as it is written, and returns the whole response. */
function raw(node, line, rest = "\r\n", localAddress = "127.0.0.1") {
  const socket = net.connect({ port: new URL(node.url).port, host: "127.0.0.1", localAddress });
  socket.write(`${line}\r\nHost: site.test\r\nConnection: close\r\n${rest}`);
  return text(socket);
}
const described = (response) => JSON.parse(response.split("\r\n\r\n").at(-1));

/** Starts a request, and returns both of its ends. */
async function manual(node, method = "GET") {
  const client = http.request(`${node.url}/manual`, { method, agent: false }).on("error", () => {});
  const reply = new Promise((resolve) => client.once("response", resolve));
  if (method === "POST") client.write("first");
  else client.end();
  const [request, response] = await once(app, "manual");
  return { client, reply, request, response };
}

/** A WebSocket of the application, and its greeting. */
async function live(url, options) {
  const ws = new WebSocket(`${url.replace("http", "ws")}/live`, "chat", options);
  return [ws, String((await once(ws, "message"))[0])];
}

describe("a node with an upstream", () => {
  let cluster, node;
  before(async () => {
    const environment = { STARLING_SERVER__TRUSTED_PROXIES: "127.0.0.2", STARLING_SERVER__SHARDS: "1" };
    cluster = await startCluster(1, [], { ...environment, STARLING_SERVER__UPSTREAM: upstream });
    [node] = cluster.nodes;
  });
  after(() => cluster?.stop());

  test("serves Socket.IO itself, and forwards every other path unchanged", async () => {
    (await connect(node.url, {})).disconnect();
    assert.match((await fetchRaw(`${node.url}/socket.io/socket.io.js`)).headers["content-type"], /javascript/);
    for (const path of ["/", "/metrics", "/socket.io.html", "//a/../b%2F?q=%20&r[]=|"]) {
      const { method, url, body, headers } = described(await raw(node, `PUT ${path} HTTP/1.1`, "Content-Length: 2\r\n\r\nhi"));
      assert.deepEqual([method, url, body, headers.host, headers["content-length"]], ["PUT", path, "hi", "site.test", "2"]);
    }
    assert.equal(described(await raw(node, "GET /old HTTP/1.0")).url, "/old");
    assert.equal(described(await raw(node, "GET / HTTP/1.1", "Transfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\n\r\n")).body, "hi");
  });

  test("returns the application's status and headers, and adds no CORS headers", async () => {
    const sent = { location: "/next", "set-cookie": ["a=1", "b=2"], "content-length": "7" };
    app.once("manual", (_, response) => response.writeHead(302, { ...sent, connection: "x-hop", "x-hop": "1" }).end());
    const { status, headers } = await fetchRaw(`${node.url}/manual`, { method: "HEAD", headers: { origin: "http://other.test" } });
    assert.deepEqual([status, { ...headers }], [302, { ...sent, date: headers.date, connection: "close" }]);
  });

  test("accepts forwarding headers only from a trusted proxy", async () => {
    const claims = "X-Forwarded-For: 192.0.2.1, 192.0.2.2\r\nX-Forwarded-Proto: https\r\nX-Forwarded-Host: a.test\r\nX-Real-IP: 192.0.2.2\r\n";
    const from = async (address) => {
      const { headers } = described(await raw(node, "GET / HTTP/1.1", `${claims}X_Forwarded_For: 1\r\nConnection: x-forwarded-for\r\n\r\n`, address));
      return Object.keys(headers).filter((name) => name.startsWith("x")).sort().map((name) => headers[name]);
    };
    assert.deepEqual(await from("127.0.0.1"), ["127.0.0.1", "site.test", "http"]);
    assert.deepEqual(await from("127.0.0.2"), ["192.0.2.2", "a.test", "https", "192.0.2.2"]);
  });

  test("contacts no other address, and opens no tunnel but a WebSocket", async () => {
    const { host } = new URL(node.admin);
    assert.equal(described(await raw(node, `GET ${node.admin}/livez HTTP/1.1`)).url, "/livez");
    assert.equal((await seen(`${node.url}/livez`, { headers: { host } })).url, "/livez");
    assert.match(await raw(node, `CONNECT ${host} HTTP/1.1`), /^HTTP\/1.1 400/);
    assert.equal((await seen(node.url, { headers: { connection: "upgrade", upgrade: "h2c" } })).headers.upgrade, undefined);
    const { reply, response } = await manual(node);
    response.writeHead(101, { connection: "upgrade", upgrade: "websocket" }).end();
    assert.equal((await reply).resume().statusCode, 502);
  });

  test("streams both bodies, beyond socketio.max_payload", async () => {
    const [{ client, reply, request, response }, rest] = [await manual(node, "POST"), randomBytes(4_000_000).toString("hex")];
    request.pipe(response);
    const echoed = text(await reply);
    client.end(rest);
    assert.ok((await echoed) === `first${rest}`);
  });

  test("passes on that either side has broken off", async () => {
    const download = await manual(node);
    download.response.write("part");
    const body = text(await download.reply);
    download.response.destroy();
    await assert.rejects(body, /aborted/);
    const upload = await manual(node, "POST");
    upload.client.destroy();
    await assert.rejects(text(upload.request), /aborted/);
    for (const hasBegun of [false, true]) {
      const { client, reply, response } = await manual(node);
      if (hasBegun) await (response.write("event"), reply);
      client.destroy();
      await once(response, "close");
    }
    await eventually(async () => (await node.metric("starling_upstream_open_requests")) === 0);
  });

  test("never reuses one visitor's upstream connection for another", async () => {
    const sockets = new Set();
    for (let visitor = 0; visitor < 3; visitor++) {
      const agent = new http.Agent({ keepAlive: true });
      const replied = once(http.get(`${node.url}/manual`, { agent }), "response");
      const [request, response] = await once(app, "manual");
      sockets.add(request.socket);
      response.end();
      await text((await replied)[0]);
      agent.destroy();
    }
    assert.equal(sockets.size, 3);
  });

  test("never repeats a POST", async () => {
    await seen(node.url);
    app.once("manual", (request) => request.destroy());
    assert.equal((await fetchRaw(`${node.url}/manual`, { method: "POST" })).status, 502);
  });

  test("relays the application's WebSockets, and its refusals", async () => {
    const [[ws, greeting], data] = [await live(node.url), randomBytes(2_000_000)];
    assert.deepEqual([greeting, ws.protocol, await node.metric("starling_upstream_websockets")], ["http", "chat", 1]);
    ws.send(data);
    assert.deepEqual((await once(ws, "message"))[0], data);
    ws.close(4000);
    assert.equal((await once(ws, "close"))[0], 4000);
    await eventually(async () => (await node.metric("starling_upstream_websockets")) === 0);
    await assert.rejects(live(`${node.url}/other`), /400/);
  });

  test("ends a loop", async (t) => {
    const back = ({ headers }, response) => fetchRaw(`${node.url}/manual`, { headers }).then(({ status }) => response.writeHead(status).end());
    app.on("manual", back);
    t.after(() => app.off("manual", back));
    assert.equal((await fetchRaw(`${node.url}/manual`)).status, 508);
  });

  test("finishes a request during a drain", async () => {
    const { reply, response } = await manual(node);
    const stopped = node.stop();
    await eventually(() => node.log.some((line) => line.includes("store_bytes")));
    response.end("late");
    assert.equal(await text(await reply), "late");
    assert.equal((await stopped).code, 0);
  });
});

test("with TLS, the application learns the scheme, and a WebSocket counts for its address", () => {
  const certificate = issue("localhost");
  return withUpstream(`server.tls = ${table(certificate)}\nlimits.per_ip = 1`, async (node) => {
    const open = () => live(node.url.replace("http", "https"), { ca: certificate.cert, servername: "localhost" });
    const [ws, greeting] = await open();
    assert.equal(greeting, "https");
    await assert.rejects(open());
    ws.terminate();
  });
});

test("a stalled upload and too many requests are refused, and the root path can be shared", () =>
  withUpstream('socketio.path = "/"\nlimits = {body_timeout = "200ms", connections = 1}', async (node) => {
    await connect(node.url, { path: "/" });
    assert.equal((await seen(`${node.url}/?sid=1`)).url, "/?sid=1");
    assert.match(await raw(node, "POST / HTTP/1.1", "Content-Length: 9\r\n\r\nhi"), /^HTTP\/1.1 408.*body_timeout/s);
    await manual(node);
    assert.equal((await fetchRaw(node.url)).status, 503);
    assert.equal(await node.metric("starling_upstream_requests_total", { result: "refused" }), 2);
  }));

test("an https application gets requests as soon as it runs, and until then the reply is 502", async (t) => {
  const [port, certificate] = [await freePort(), issue("root")];
  const cluster = await startCluster(1, [], { STARLING_SERVER__UPSTREAM: `https://localhost:${port}`, STARLING_SERVER__UPSTREAM_WAIT: "0s", SSL_CERT_FILE: certificate.certFile });
  t.after(() => cluster.stop());
  const [node] = cluster.nodes;
  assert.equal((await fetchRaw(node.url)).status, 502);
  await eventually(() => node.log.some((line) => line.includes("is the application running?")));
  const secure = https.createServer(issue("localhost", { issuer: certificate, isLeaf: true }), application);
  await once(secure.listen(port, "127.0.0.1").unref(), "listening");
  assert.equal((await seen(node.url)).url, "/");
});

test("an upstream that cannot work is refused before the start", () => {
  const check = (url, env) => spawnSync(starling(), ["config", "check"], { env: { STARLING_SERVER__UPSTREAM: url, ...env } });
  assert.match(String(check(`${upstream}/app`).stderr), /cannot have a path/);
  assert.match(String(check("http://localhost:3000").stderr), /own "server.listen"/);
  assert.match(String(check("http://127.0.0.1:3001").stderr), /own "server.admin_listen"/);
  assert.match(String(check(upstream, { STARLING_SERVER__DEMO: "true" }).stderr), /would hide/);
  const dev = spawnSync(starling(), ["dev", "--port", app.address().port, "--upstream", upstream]);
  assert.match(String(dev.stderr), /move the nodes with --port/);
});
