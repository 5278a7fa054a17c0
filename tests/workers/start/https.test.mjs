// An application with its own HTTPS server becomes a worker when a flag needs one, unless it has its own TLS rules.

import assert from "node:assert/strict";
import { constants, createPrivateKey } from "node:crypto";
import { once } from "node:events";
import { createSecureServer } from "node:http2";
import { createServer, get } from "node:https";
import { test } from "node:test";
import { issue } from "../../support/certificates.mjs";
import { handshake, VERSIONS } from "../../support/resumption.mjs";
import { clientAt, edit, greeting, linked, page, restart, service } from "./service.mjs";

const root = issue("root");
const intermediate = issue("intermediate", { issuer: root });
const { cert, key } = issue("127.0.0.1", { issuer: intermediate, isLeaf: true });
const renewed = issue("127.0.0.1");
const unsupported = issue("127.0.0.1", { type: "ec -pkeyopt ec_paramgen_curve:P-521" });
const locked = createPrivateKey(key).export({ type: "pkcs8", format: "pem", cipher: "aes-128-cbc", passphrase: "word" });
const FIRST = { cert, key: locked, passphrase: "word", ca: [intermediate.cert] };

/** It refuses the address 127.0.0.3, and a client can call the methods of its server. */
const site = (options, extra = "") => `
  const server = require("https").createServer(${JSON.stringify(options)}, ({ socket, headers }, response) =>
    response.end(JSON.stringify([socket.encrypted, socket.remoteAddress, socket.getPeerCertificate(), headers["x-forwarded-for"]])));
  server.on("connection", (socket) => socket.remoteAddress.endsWith(".3") && socket.destroy());
  const io = greet(require("socket.io")(server), "page");
  io.on("connection", (socket) => socket
    .on("describe", (ack) => ack([socket.handshake.secure, socket.request.socket.getPeerCertificate()]))
    .on("call", (name, first, ack) => { try { server[name](first, () => {}); ack("done"); } catch ({ message }) { ack(message); } }));
  server.listen(PORT, "127.0.0.1", () => { ${extra} });`;

const PAGE = '[true,"127.0.0.2",{},"192.0.2.1"]';
const visit = (app, { cert: ca }, localAddress = "127.0.0.2") =>
  page(app.port, { ca, localAddress, headers: { "x-forwarded-for": "192.0.2.1" } }, get);

test("the node serves the application's chain, keeps its guard, and follows its certificate", async (t) => {
  const app = await service(t, site(FIRST), ["--adapter", "replace"]);
  const url = `https://127.0.0.1:${app.port}`;
  await linked(app);
  assert.ok(app.output.includes(url), app.output);
  assert.equal(await visit(app, root), PAGE);
  assert.match(await page(app.port), /use https/);
  assert.doesNotMatch(await visit(app, root, "127.0.0.3"), /true/);
  for (const transport of ["polling", "websocket"]) {
    assert.equal(await greeting(app, url, { ca: root.cert, transports: [transport] }), "page as a worker");
  }
  const refused = clientAt(app, url, { ca: root.cert, localAddress: "127.0.0.3", transports: ["websocket"], reconnection: false });
  assert.equal(await Promise.race(["connect", "connect_error"].map((name) => once(refused, name).then(() => name))), "connect_error");

  const client = clientAt(app, url, { ca: root.cert, transports: ["websocket"] }).timeout(60_000);
  assert.deepEqual(await client.emitWithAck("describe"), [true, {}]);
  assert.match(await client.emitWithAck("call", "setSecureContext", { ...renewed, minVersion: "TLSv1.3" }), /minVersion/);
  assert.match(await client.emitWithAck("call", "on", "secureConnection"), /a listener for secureConnection/);
  assert.match(await client.emitWithAck("call", "addContext", "chat.test"), /with addContext/);
  await client.emitWithAck("call", "setSecureContext", unsupported);
  await app.until(() => app.output.includes("keeps the earlier certificate"));
  assert.equal(await visit(app, root), PAGE);
  await client.emitWithAck("call", "setSecureContext", renewed);
  await app.until(async () => (await visit(app, renewed)) === PAGE);
  assert.deepEqual(client.seen.disconnect, []);
  client.disconnect();

  edit(app, site(FIRST, "process.exit(1)"));
  assert.notEqual((await app.command(["reload"])).code, 0);
  await app.until(async () => (await visit(app, renewed)) === PAGE);
  edit(app, site(FIRST));
  await restart(app);
  assert.equal(await visit(app, root), PAGE);
  assert.doesNotMatch(app.output, /PRIVATE KEY/);
});

/**
 * Starts an HTTPS application as a worker. In the result, `tickets()` opens a TLS session for each TLS version, and
 * `resumed(sessions)` counts how many of those the server resumes.
 */
async function resuming(t, options) {
  const app = await service(t, site({ ...FIRST, sessionIdContext: "chat", ...options }).replace(/"ticketKeys":("\w+")/, "ticketKeys: Buffer.from($1)"), ["--adapter", "replace"]);
  await linked(app);
  const each = (sessions = []) => Promise.all(VERSIONS.map((maxVersion, n) => handshake(app.port, { maxVersion, session: sessions[n] })));
  const tickets = async () => (await each()).map(({ session }) => session);
  return { app, tickets, resumed: async (sessions) => (await each(sessions)).filter(({ isResumed }) => isResumed).length };
}

test("visitors resume their sessions until the application changes its ticket keys, its certificate or its rules", async (t) => {
  const { app, tickets, resumed } = await resuming(t);
  const first = await tickets();
  for (let visitors = 0; visitors < 150; visitors++) await tickets();
  assert.deepEqual([await resumed(first), await resumed(first)], [2, 2]);
  const guarded = await handshake(app.port, { session: first[1], localAddress: "127.0.0.3" });
  assert.deepEqual([guarded.isResumed, guarded.response.includes("200 OK")], [true, false]);

  const client = clientAt(app, `https://127.0.0.1:${app.port}`, { ca: root.cert, transports: ["websocket"] }).timeout(60_000);
  assert.match(await client.emitWithAck("call", "setSecureContext", { cert, key, secureOptions: constants.SSL_OP_NO_TICKET }), /secureOptions/);
  let sessions = first;
  for (const change of [["setTicketKeys", Buffer.alloc(48, 1)], ["setSecureContext", renewed]]) {
    assert.equal(await client.emitWithAck("call", ...change), "done");
    await app.until(async () => (await resumed(sessions)) === 0);
    sessions = await tickets();
    assert.equal(await resumed(sessions), 2);
  }
  client.disconnect();

  edit(app, site({ ...renewed, requestCert: true }));
  assert.notEqual((await app.command(["reload"])).code, 0);
  assert.match(app.output, /client certificates/);
});

test("instances with the same ticketKeys and certificate resume each other's sessions, for sessionTimeout", async (t) => {
  const ticketKeys = "k".repeat(48);
  const settings = [{ ticketKeys }, { ticketKeys }, {}, { ticketKeys, ...renewed }, { ticketKeys, sessionTimeout: 1 }];
  const instances = await Promise.all(settings.map((options) => resuming(t, options)));
  const [sessions, brief] = [await instances[0].tickets(), instances.pop()];
  assert.deepEqual(await Promise.all(instances.map(({ resumed }) => resumed(sessions))), [2, 2, 0, 0]);
  await brief.app.until(async () => (await brief.resumed(sessions)) === 0);
});

test("the children of a cluster serve HTTPS as workers", async (t) => {
  const source = `const cluster = require("cluster"); if (cluster.isPrimary) cluster.fork(), cluster.fork(); else { ${site(FIRST, 'log("listens")')} }`;
  const app = await service(t, source, ["--adapter", "replace"]);
  await linked(app);
  await app.until(() => app.log.length === 2);
  for (let visits = 0; visits < 4; visits++) assert.equal(await visit(app, root), PAGE);
  assert.equal(await greeting(app, `https://127.0.0.1:${app.port}`, { ca: root.cert }), "page as a worker");
});

test("without a flag the server stays stock, which doctor reports", async (t) => {
  const app = await service(t, site(FIRST));
  await app.until(async () => (await visit(app, root)) === PAGE);
  await app.until(async () => /^warn +instance .*stock server.*--workers 2/m.test((await app.command(["doctor"])).output));
});

test("a flag is refused for a server that requests client certificates", async (t) => {
  const app = await service(t, site({ ...FIRST, requestCert: true }), ["--recover"]);
  assert.equal(await app.exited, 1);
  assert.match(app.output, /--recover needs a worker.*it serves HTTPS with client certificates/);
});

test("the reason for a stock server names its TLS rule, or else a flag", async () => {
  // Clear the test runner's flags. They include `--tls-cipher-list`, which would count as a custom TLS setting.
  process.execArgv = [];
  const { obstacleInTls } = await import("../../../worker/js/dist/preload/https.js");
  const create = (options) => createServer({ cert, key, ...options });
  const rules = { SNICallback() {}, ALPNCallback() {}, pskCallback() {}, ciphers: "HIGH", minVersion: "TLSv1.3", maxVersion: "TLSv1.2", ecdhCurve: "P-256", secureOptions: 1 };
  for (const [name, value] of Object.entries(rules)) assert.match(obstacleInTls(create({ [name]: value })), new RegExp(name));
  assert.match(obstacleInTls(create().on("secureConnection", () => {})), /secureConnection/);
  assert.match(obstacleInTls(createServer()), /several keys or none/);
  assert.match(obstacleInTls(createSecureServer({ cert, key })), /HTTP\/2/);
  assert.match(obstacleInTls(create({ minVersion: "TLSv1.2" })), /--workers 2/);
});
