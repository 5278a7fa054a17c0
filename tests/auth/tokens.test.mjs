// Tokens and keys as issuers make them, and keys that the issuer adds and withdraws.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { generateKeyPairSync, randomBytes } from "node:crypto";
import { chmodSync, readFileSync } from "node:fs";
import { createServer } from "node:http";
import { join as path } from "node:path";
import { after, before, describe, test } from "node:test";
import jwt from "jsonwebtoken";
import { closeAll, connect, gets, received } from "../support/client.mjs";
import { starling, startCluster } from "../support/cluster.mjs";
import { listen } from "../support/ports.mjs";
import { folder, saved } from "../support/scratch.mjs";
import { until } from "../support/wait.mjs";

const BOM = "\ufeff";
after(closeAll);

const file = (name, content) => saved(content, name);
const config = (name, keys) => file(name, `${keys}\n[[namespace]]\nname = "/"\nallow_join = "authenticated"\n`);
const outcome = (node, options) => connect(node.url, options).then((socket) => (socket.disconnect(), "admitted"), (error) => error.message);

function cli(...args) {
  const { status, stdout, stderr } = spawnSync(starling(), args, { cwd: folder, encoding: "utf8" });
  return { status, text: stdout + stderr };
}

describe("tokens of an existing application", () => {
  const secret = randomBytes(32).toString("hex");
  const token = (claims = {}) => jwt.sign({ user_id: 42, aud: "ios", ...claims }, secret, { expiresIn: 600 });
  let cluster, node, settings;
  before(async () => {
    const key = file("jwt.key", `${BOM}${secret}\r\n`);
    settings = config("application.toml", `
      auth.jwt = {key_file = "${key}", user_claim = "user_id", audience = ["web", "ios"]}
      auth.query = "access_token"
      auth.cookie = "session"
      limits.connect_bytes = "64KiB"`);
    cluster = await startCluster(1, ["--config", settings]);
    [node] = cluster.nodes;
  });
  after(() => cluster?.stop());

  test("numbers name the user, the rooms and the token", async () => {
    const socket = await connect(node.url, { auth: { token: token({ user_id: 9, rooms: [7], jti: 5 }) } });
    const news = received(socket, "news");
    await until(async () => (await (await node.ask("/api/sockets?room=7")).json()).count === 1, 8_000, () => "the token's room");
    await node.ask("/api/emit", JSON.stringify({ user: 9, event: "news", args: [1] }));
    await gets(news, 1);
    assert.equal((await node.ask("/api/revoke", JSON.stringify({ user: 9, issued_before: Date.now() }))).status, 400);
    assert.equal((await node.ask("/api/revoke", JSON.stringify({ token: 5 }))).status, 200);
    await until(() => !socket.connected, 8_000, () => "the revoked client to be disconnected");
  });

  test("the token is found wherever clients put it", async () => {
    for (const options of [
      { auth: { token: `Bearer ${token()}` } },
      { auth: { token: token({ aud: "web", groups: "x".repeat(40_000) }) } },
      { query: { access_token: token() } },
      { query: { access_token: `Bearer ${token()}` }, transports: ["websocket"] },
      { extraHeaders: { cookie: `city=K\u00f6ln; session="Bearer ${token()}"` }, transports: ["websocket"] },
    ]) {
      assert.equal(await outcome(node, options), "admitted", JSON.stringify(options).slice(0, 80));
    }
    assert.match(await outcome(node, { query: { token: token() } }), /^token missing/);
  });

  test("a refusal names the claim", async () => {
    for (const [claims, message] of [
      [{ aud: "other" }, /\(aud\)/],
      [{ user_id: undefined, sub: "ann" }, /user_id: is missing/],
      [{ iat: Date.now() }, /milliseconds.*\(iat\)/],
    ]) {
      assert.match(await outcome(node, { auth: { token: token(claims) } }), message);
      const inspected = cli("token", "inspect", "--config", settings, token(claims));
      assert.equal(inspected.status, 1);
      assert.match(inspected.text, message);
    }
    assert.equal(await outcome(node, { auth: { token: cli("token", "mint", "ann", "--config", settings).text } }), "admitted");
  });

  test("a user's control characters do not reach the terminal", async () => {
    const user = "eve\u001b[2J\n\u009b";
    const signed = token({ user_id: user });
    await connect(node.url, { auth: { token: signed } });
    for (const args of [["sockets", "--admin", node.admin], ["token", "inspect", "--config", settings, signed]]) {
      assert.ok(cli(...args).text.includes(String.raw`eve\u001b[2J\u000a\u009b`), args[0]);
    }
    const { text } = cli("sockets", "--json", "--admin", node.admin);
    assert.ok(!text.includes("\u009b") && JSON.parse(text).sockets.some((socket) => socket.user === user));
  });
});

describe("key files", () => {
  const check = (keys) => cli("config", "check", "--config", config("check.toml", keys)).text;
  const openssl = (line) => assert.equal(spawnSync("openssl", line.split(" "), { cwd: folder }).status, 0);
  let certificate;
  before(() => {
    openssl("req -x509 -newkey rsa:2048 -nodes -subj /CN=issuer -days 1 -keyout private.pem -out issuer.pem");
    certificate = readFileSync(path(folder, "issuer.pem"), "utf8");
  });

  test("a certificate verifies tokens, and is never a secret", () => {
    const token = jwt.sign({ sub: "ann" }, readFileSync(path(folder, "private.pem")), { algorithm: "RS256", expiresIn: 60 });
    for (const text of [certificate, BOM + certificate, `Login service\r\n${certificate.replaceAll("\n", "\r\n")}`]) {
      const key = file("saved.pem", text);
      assert.equal(cli("token", "inspect", "--key-file", key, "--algorithm", "RS256", token).status, 0);
      assert.match(check(`auth.jwt.key_file = "${key}"`), /holds a PEM key, and HS256 needs a secret/);
    }
  });

  test("UTF-16, a passphrase and a readable previous secret are named", () => {
    const secret = randomBytes(32).toString("base64");
    assert.match(check(`auth.jwt.key_file = "${file("wide.key", Buffer.from(BOM + secret, "utf16le"))}"`), /UTF-16/);
    chmodSync(file("rotated.key.previous", secret), 0o644);
    assert.match(check(`auth.jwt.key_file = "${file("rotated.key", secret)}"`), /can read .*rotated\.key\.previous/);
    openssl("pkcs8 -topk8 -in private.pem -passout pass:abcd -out locked.pem");
    const tls = (key) => check(`server.tls = {cert = "${file("bom.pem", BOM + certificate)}", key = "${key}"}`);
    assert.match(tls("locked.pem"), /passphrase/);
    assert.match(tls("private.pem"), /the configuration is good/);
  });
});

describe("an issuer that changes its keys", { concurrency: true }, () => {
  const [first, second] = ["first", "second"].map((kid) => {
    const { publicKey, privateKey } = generateKeyPairSync("ec", { namedCurve: "P-256" });
    const token = jwt.sign({ sub: "ann" }, privateKey, { algorithm: "ES256", keyid: kid, expiresIn: 600 });
    return { jwk: { ...publicKey.export({ format: "jwk" }), kid }, token };
  });
  const shown = (node, { token }) => outcome(node, { auth: { token } });

  async function withNode(t, jwks) {
    const cluster = await startCluster(1, [], { STARLING_AUTH__JWT__JWKS: jwks, STARLING_AUTH__JWT__ALGORITHM: "ES256" });
    t.after(() => cluster.stop());
    return cluster.nodes[0];
  }

  async function withIssuer(t) {
    const issuer = { status: 200, keys: [first.jwk], requests: 0 };
    const server = createServer((_, response) => {
      issuer.requests += 1;
      response.writeHead(issuer.status).end(JSON.stringify({ keys: issuer.keys }));
    });
    t.after(() => server.close());
    const node = await withNode(t, `${await listen(server)}/jwks.json`);
    await until(() => issuer.requests > 0, 8_000, () => "the first fetch");
    return { issuer, node };
  }

  test("connects and refreshes with a new key wait for one fetch", async (t) => {
    const { issuer, node } = await withIssuer(t);
    const socket = await connect(node.url, { auth: { token: first.token } });
    issuer.keys = [first.jwk, second.jwk];
    const refreshed = socket.timeout(15_000).emitWithAck("auth:refresh", { token: second.token });
    assert.deepEqual(await Promise.all([1, 2, 3].map(() => shown(node, second))), ["admitted", "admitted", "admitted"]);
    assert.equal((await refreshed).ok, true);
    assert.equal(issuer.requests, 2);
  });

  test("the last key stops working when it is withdrawn", async (t) => {
    const { issuer, node } = await withIssuer(t);
    issuer.keys = [];
    assert.match(await shown(node, second), /^token invalid: no key/);
    const { because } = await (await node.ask("/api/explain", JSON.stringify({ room: "a", action: "join", token: first.token }))).json();
    assert.match(because, /^token invalid: no key/);
  });

  test("so it does when it is removed from a file", async (t) => {
    const node = await withNode(t, file("set.json", BOM + JSON.stringify({ keys: [first.jwk] })));
    assert.equal(await shown(node, first), "admitted");
    file("set.json", JSON.stringify({ keys: [] }));
    await until(async () => (await node.metric("starling_token_key_reloads_total", { result: "replaced" })) === 1, 8_000, () => "the reload");
    assert.match(await shown(node, first), /^token invalid: no key/);
  });

  test("while the issuer is down, known keys work and unknown ones are not called invalid", async (t) => {
    const { issuer, node } = await withIssuer(t);
    issuer.status = 503;
    const socket = await connect(node.url, { auth: { token: first.token } });
    assert.equal((await socket.timeout(15_000).emitWithAck("auth:refresh", { token: second.token })).code, "backend_error");
    assert.equal(await shown(node, first), "admitted");
  });
});
