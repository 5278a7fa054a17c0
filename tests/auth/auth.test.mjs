// Tokens: who is let in with them, what they allow, what happens when they end, and keys that change while nodes run.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { generateKeyPairSync, randomBytes } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join as path } from "node:path";
import { after, before, describe, test } from "node:test";
import { promisify } from "node:util";
import jwt from "jsonwebtoken";
import { io } from "socket.io-client";
import { ask, closeAll, connect, done, freshRoom, gets, join, publish, received, refused } from "../support/client.mjs";
import { starling, startCluster } from "../support/cluster.mjs";
import { Way } from "../support/returning.mjs";
import { until } from "../support/wait.mjs";

const RULES = (keys) => `
[auth]
jwt = {key_file = "${keys}", audience = "chat"}
cookie = "session"

[drain]
window = "1s"

[limits]
per_ip = 0
per_ip_rate = 0
failed_auth_per_minute = 0

[[namespace]]
name = "/"
recovery = true
allow_join = "nobody"
allow_publish = "member"
allow_history = "member"

[[namespace.rooms]]
pattern = "open:*"
allow_join = "authenticated"
`;

/** What a client with this token is told: a refusal, or "let in". */
const outcome = (node, token) =>
  connect(node.url, { auth: { token } }).then((socket) => (socket.disconnect(), "let in"), (error) => error.message);

describe("tokens, two processes", () => {
  const folder = mkdtempSync(path(tmpdir(), "starling-auth-"));
  const [keys, file] = [path(folder, "jwt.key"), path(folder, "starling.toml")];
  let secret = randomBytes(32).toString("hex");
  let cluster;
  const node = (index) => cluster.nodes.at(index);

  before(async () => {
    writeFileSync(keys, secret, { mode: 0o600 });
    writeFileSync(file, RULES(keys));
    cluster = await startCluster(2, ["--config", file]);
  });
  after(async () => {
    closeAll();
    await cluster?.stop();
    rmSync(folder, { recursive: true, force: true });
  });

  const token = (sub, claims = {}, options = {}) =>
    jwt.sign({ sub, ...claims }, secret, { audience: "chat", ...("exp" in claims ? {} : { expiresIn: "1m" }), ...options });
  const as = (sub, claims = {}, index = 0, options = {}) =>
    connect(node(index).url, { auth: { token: token(sub, claims) }, ...options });
  /** Seconds from now, as tokens say them; at least so many. */
  const soon = (seconds) => Math.ceil(Date.now() / 1_000) + seconds;
  const why = (options) => connect(node(0).url, options).then(() => assert.fail("let in"), (error) => error);

  // Most of them wait for a token to end: they wait together.
  describe("clients that come and go", { concurrency: true }, () => {
    test("a token names its user, on every node", async () => {
      const [ann, bob, room] = [await as("ann"), await as("bob", {}, -1), "open:" + freshRoom()];
      const heard = received(bob, "m");
      await join(ann, room);
      await join(bob, room);
      await publish(ann, room, "m", [1]);
      await gets(heard, 1);
      assert.equal((await done(bob, "room:history", { room })).items[0].from, "ann");
      await refused(ann, "room:join", { room: freshRoom() }, "forbidden");
    });

    test("whoever is refused is told by the message what would help", async () => {
      const cases = [
        [{}, /^token missing: /],
        [{ auth: { token: null } }, /^token missing: /],
        [{ auth: { token: token("ann", { exp: soon(-10) }) } }, /^token expired$/],
        [{ auth: { token: jwt.sign({ sub: "ann" }, "another secret", { expiresIn: 60, audience: "chat" }) } }, /^token invalid: wrong signature/],
        [{ auth: { token: jwt.sign({ sub: "ann" }, secret, { expiresIn: 60 }) } }, /^token invalid: .*\(aud\)/],
        [{ auth: { token: jwt.sign({ sub: "ann" }, null, { algorithm: "none" }) } }, /^token invalid: not signed with HS256/],
        [{ auth: { token: "x".repeat(9_000) } }, /^token invalid: not a JWT/],
      ];
      for (const [options, message] of cases) {
        const error = await why(options);
        assert.match(error.message, message);
        assert.deepEqual(error.data, { code: "unauthorized" });
      }
    });

    test("a token may come in a header or in the cookie", async () => {
      const header = { authorization: `Bearer ${token("hal")}` };
      const cookie = { cookie: `theme=dark; session=${token("hal")}` };
      for (const extraHeaders of [header, cookie]) {
        const socket = await connect(node(0).url, { extraHeaders });
        await refused(socket, "room:join", { room: "user:bob" }, "forbidden");
        await until(async () => (await ask(socket, "room:publish", { room: "user:hal", event: "m", args: [] })).ok, 15_000, () => "hal's room");
      }
    });

    test("a token takes its client into rooms, and allows more than everybody may", async () => {
      const [one, two] = ["a" + freshRoom(), "b" + freshRoom()];
      const caps = [{ rooms: "b*", allow: ["join", "history"] }];
      const ann = await as("ann", { rooms: [one], caps });
      const news = received(ann, "news");
      // It is taken in by itself, a moment after the connection; a member may publish.
      const said = () => ask(ann, "room:publish", { room: one, event: "news", args: [1], echo: true });
      await until(async () => (await said()).ok, 15_000, () => "the room of the token");
      await gets(news, 1);
      await done(ann, "room:history", { room: two });
      await join(ann, two);
      await refused(ann, "room:join", { room: freshRoom() }, "forbidden");
      await refused(await as("ann"), "room:join", { room: one }, "forbidden");
    });

    for (const transport of ["websocket", "polling"]) {
      test(`a token that ends is noticed within seconds, and a new one brings everything back (${transport})`, async () => {
        const [room, speaker] = ["open:" + freshRoom(), await as("bob", {}, -1)];
        await join(speaker, room);
        const exp = soon(5);
        const tokens = [token("ann", { exp })];
        const socket = io(node(0).url, {
          forceNew: true, transports: [transport], reconnectionDelay: 50, reconnectionDelayMax: 100,
          auth: (give) => give({ recovery: true, token: tokens[0] ?? token("ann") }),
        });
        try {
          await once(socket, "connect");
          const [expired, heard, id] = [received(socket, "auth:expired"), received(socket, "m"), socket.id];
          await join(socket, room);
          tokens.shift();
          await once(socket, "disconnect");
          const late = Date.now() - exp * 1_000;
          // The first heartbeat, which could also notice it, is 20 s later.
          assert.ok(late >= 0 && late < 5_000, `closed ${late} ms after the token's end`);
          assert.deepEqual(expired, [{ expires_at: exp }]);
          await Promise.all([once(socket, "connect"), publish(speaker, room, "m", [1])]);
          assert.deepEqual([socket.recovered, socket.id], [true, id]);
          await gets(heard, 1);
        } finally {
          socket.disconnect();
        }
      });
    }

    test("a token is refreshed in place, for the same user only", async () => {
      const exp = soon(5);
      const ann = await as("ann", { exp });
      const room = freshRoom();
      await refused(ann, "auth:refresh", { token: token("bob") }, "forbidden");
      await refused(ann, "auth:refresh", { token: token("ann", { exp: soon(-10) }) }, "unauthorized");
      await refused(ann, "auth:refresh", {}, "bad_request");
      await refused(ann, "room:join", { room }, "forbidden");
      const later = soon(60);
      const newer = token("ann", { exp: later, caps: [{ rooms: room, allow: ["join"] }] });
      assert.deepEqual(await done(ann, "auth:refresh", { token: newer }), { ok: true, expires_at: later });
      await join(ann, room);
      await until(() => Date.now() > exp * 1_000 + 500, 15_000, () => "the end of the first token");
      await publish(ann, room, "m", [1]);
    });

    for (const [where, index] of [["its node", 0], ["another node", 1]]) {
      test(`who comes back to ${where} with a token that allows less has left what it may not be in`, async () => {
        const room = freshRoom();
        const tokens = [token("ann", { caps: [{ rooms: room, allow: ["join"] }] }), token("ann")];
        const auth = (give) => give({ recovery: true, token: tokens.shift() });
        const way = await Way.to(node(0).url);
        const socket = await connect(way.url, { auth, reconnection: true, reconnectionDelay: 50, transports: ["websocket"] });
        try {
          const removed = received(socket, "room:removed");
          await join(socket, room);
          way.turn(node(index).url);
          way.cut();
          await once(socket, "connect");
          assert.equal(socket.recovered, true);
          await gets(removed, 1);
          assert.deepEqual(removed, [{ room, code: "forbidden" }]);
          await refused(socket, "room:publish", { room, event: "m", args: [] }, "not_member");
        } finally {
          socket.disconnect();
          way.close();
        }
      });
    }
  });

  const revoke = (...words) => promisify(execFile)(starling(), ["token", "revoke", "--admin", node(0).admin, ...words]);

  test("tokens are revoked on all nodes within seconds, and newer ones count", async () => {
    const [tokens, bob] = [[token("ann"), token("ann", {}, { jwtid: "t1" }), token("eve", {}, { jwtid: "t2" })], await as("bob", {}, -1)];
    const sockets = await Promise.all(tokens.map((token, n) => connect(node(n % 2).url, { auth: { token } })));
    sockets.push(await connect(node(1).url, { auth: { token: tokens[2] } }));
    const gone = sockets.map((socket) => once(socket, "disconnect"));
    const start = performance.now();
    await revoke("--user", "ann");
    await Promise.all(gone.slice(0, 2));
    await revoke("--id", "t2");
    await Promise.all(gone.slice(2));
    assert.ok(performance.now() - start < 8_000, `took ${performance.now() - start} ms`);
    for (const [n, token] of tokens.entries()) assert.equal(await outcome(node((n + 1) % 2), token), "token revoked");
    await until(() => as("ann", {}, -1).then(() => true, () => false), 15_000, () => "a token that was issued since");
    await as("eve");
    assert.equal(bob.connected, true);
  });

  test("everybody's tokens from before a moment are revoked, and no others", async () => {
    const [moment, exp] = [soon(-60), soon(60)];
    const [older, newer] = [moment - 1, moment].map((iat) => token("ivy", { iat, exp }));
    const sockets = await Promise.all([0, 1].flatMap((at) => [older, newer].map((token) => connect(node(at).url, { auth: { token } }))));
    const gone = [sockets[0], sockets[2]].map((socket) => once(socket, "disconnect", { signal: AbortSignal.timeout(15_000) }));
    await revoke("--everybody", "--issued-before", String(moment));
    await Promise.all(gone);
    for (const at of [0, 1]) {
      assert.deepEqual([await outcome(node(at), older), await outcome(node(at), newer)], ["token revoked", "let in"]);
    }
    assert.deepEqual(sockets.map(({ connected }) => connected), [false, true, false, true]);
  });

  test("a node that was not there learns what was revoked", async () => {
    const old = token("dan", {}, { jwtid: "t3" });
    await node(1).stop();
    await revoke("--id", "t3");
    await node(1).start();
    await until(async () => (await outcome(node(1), old)) === "token revoked", 15_000, () => "the node to know");
  });

  test("starling explain says which rule decides", async () => {
    const explain = async (...words) => {
      const { stdout } = await promisify(execFile)(starling(), ["explain", "--admin", node(1).admin, ...words]);
      return stdout.trim();
    };
    const caps = [{ rooms: "x*", allow: ["join"] }];
    assert.equal(
      await explain("x1", "--action", "join", "--token", token("ann", { caps })),
      'allowed for ann: the token allows it for rooms "x*"',
    );
    assert.equal(
      await explain("open:1", "--action", "join"),
      'refused as unauthorized for nobody in particular: allow_join of the [[namespace.rooms]] with pattern = "open:*" in namespace "/"',
    );
    assert.equal(await explain("x1", "--action", "publish", "--user", "bob"), 'refused as not_member for bob: allow_publish of the [[namespace]] "/"');
    assert.match(await explain("x1", "--action", "join", "--token", "x.y.z"), /^refused as unauthorized for nobody in particular: token invalid/);
  });

  test("keys change while nodes run, with an overlap", async () => {
    const [before, next] = [token("ann"), randomBytes(32).toString("hex")];
    const becomes = (token, message) =>
      until(async () => (await Promise.all(cluster.nodes.map((one) => outcome(one, token)))).every((said) => said === message), 8_000, () => message);
    for (const [name, text] of [[keys + ".previous", secret], [keys, next]]) {
      writeFileSync(name + ".new", text, { mode: 0o600 });
      renameSync(name + ".new", name);
    }
    secret = next;
    await becomes(token("ann"), "let in");
    await becomes(before, "let in");
    rmSync(keys + ".previous");
    await becomes(before, "token invalid: wrong signature");
    await becomes(token("ann"), "let in");
  });
});

describe("tokens of an issuer with public keys, one process each", { concurrency: true }, () => {
  const folder = mkdtempSync(path(tmpdir(), "starling-jwks-"));
  after(() => rmSync(folder, { recursive: true, force: true }));

  const made = (algorithm, { privateKey }, more) => jwt.sign({ sub: "ann" }, privateKey, { algorithm, expiresIn: 60, ...more });

  async function withNode(algorithm, setting, value, body) {
    const settings = { [`STARLING_AUTH__JWT__${setting}`]: value, STARLING_AUTH__JWT__ALGORITHM: algorithm };
    const cluster = await startCluster(1, [], settings);
    try {
      await body((token) => outcome(cluster.nodes[0], token));
    } finally {
      await cluster.stop();
    }
  }

  test("RS256 with the public key in a file", async () => {
    const [ours, theirs] = [1, 2].map(() => generateKeyPairSync("rsa", { modulusLength: 2048 }));
    const file = path(folder, "issuer.pem");
    writeFileSync(file, ours.publicKey.export({ type: "spki", format: "pem" }));
    await withNode("RS256", "KEY_FILE", file, async (told) => {
      assert.equal(await told(made("RS256", ours)), "let in");
      assert.equal(await told(made("RS256", theirs)), "token invalid: wrong signature");
    });
  });

  test("ES256 with keys that the issuer publishes and changes, and is not asked for too often", async () => {
    const pairs = ["a", "b"].map((kid) => ({ kid, ...generateKeyPairSync("ec", { namedCurve: "P-256" }) }));
    const all = pairs.map(({ kid, publicKey }) => ({ ...publicKey.export({ format: "jwk" }), kid, use: "sig" }));
    let [keys, asked] = [all.slice(0, 1), 0];
    const issuer = createServer((_, response) => response.end(JSON.stringify({ keys }), () => (asked += 1))).listen(0, "127.0.0.1");
    await once(issuer, "listening");
    const [first, second, crossed] = [[0, "a"], [1, "b"], [1, "a"]].map(([n, keyid]) => made("ES256", pairs[n], { keyid }));
    try {
      await withNode("ES256", "JWKS", `http://127.0.0.1:${issuer.address().port}/jwks.json`, async (told) => {
        assert.equal(await told(first), "let in");
        assert.equal(await told(crossed), "token invalid: wrong signature");
        keys = all;
        assert.deepEqual(await Promise.all([told(second), told(second)]), ["let in", "let in"]);
        assert.equal(asked, 2, "once at the start, and once for all who came with the unknown key");
      });
    } finally {
      issuer.close();
    }
  });
});
