// The load generator against servers that are set up as in production: TLS, a path, compression, rules and limits.

import assert from "node:assert/strict";
import { createServer } from "node:https";
import { describe, test } from "node:test";
import { Server } from "socket.io";
import { issue, table } from "../support/certificates.mjs";
import { startCluster } from "../support/cluster.mjs";
import { failedLoadtest } from "../support/failed_loadtest.mjs";
import { loadtest } from "../support/loadtest.mjs";
import { listen } from "../support/ports.mjs";
import { saved } from "../support/scratch.mjs";

const MIX = ["--transport", "websocket:1,upgrade:1,polling:1"];
const SMALL = ["--members", "12", "--rate", "20", "--duration", "500ms"];
/** A run that would outlast the test, unless the generator ends it. */
const ENDLESS = ["--members", "4", "--duration", "1h"];
const EMIT = ["--dialect", "emit:join,publish"];

const authority = issue("authority.example");
const signed = issue("signed", { names: ["127.0.0.1"], issuer: authority, isLeaf: true });
const selfSigned = issue("self-signed", { names: ["127.0.0.1"] });
const TLS = `server.tls = ${table(signed)}`;

/** Starts a node on which only members may publish. Returns its URL without the scheme. */
async function startNode(t, settings, publish = "member") {
  const namespace = `[[namespace]]\nname = "/"\nallow_join = "anonymous"\nallow_publish = "${publish}"`;
  const file = saved(`auth.anonymous = true\n${settings}\n${namespace}\n`);
  const { nodes, stop } = await startCluster(1, ["--config", file]);
  t.after(() => nodes[0].stop("SIGKILL").then(stop));
  return new URL(nodes[0].url).host;
}

/** Starts the Socket.IO server of npm with TLS. Returns it and its URL. */
async function startSocketIo(t, options, { cert, key } = selfSigned) {
  const https = createServer({ cert, key });
  const io = new Server(https, options);
  io.on("connection", (socket) => {
    socket.on("join", (room, ack) => {
      socket.join(room);
      ack();
    });
    socket.on("publish", (room, payload) => io.to(room).emit("m", payload));
  });
  t.after(() => {
    https.closeAllConnections();
    return io.close();
  });
  return { io, url: await listen(https, "https") };
}

/** Runs a broadcast, asserts that all members received all messages, and returns the step. */
async function delivers(url, args) {
  const { steps: [step] } = await loadtest("run broadcast", [url], args);
  assert.ok(step.sent > 0);
  assert.deepEqual([step.delivered, step.refused, step.foreign], [step.sent * step.members, 0, 0]);
  return step;
}

async function assertFails(url, args, code, pattern) {
  const run = await failedLoadtest(url, args);
  assert.match(run.output, pattern);
  assert.equal(run.code, code, run.output);
}

describe("loadtest", { concurrency: 3 }, () => {
  test("uses TLS and a path on every transport, and its publishers join when only members may publish", async (t) => {
    const host = await startNode(t, `${TLS}\nsocketio.path = "/realtime/"`);
    const trust = ["--ca", authority.certFile];
    const step = await delivers(`https://${host}`, [...trust, "--path", "/realtime", "--publishers", "2", ...MIX, ...SMALL]);
    assert.deepEqual([step.sent, step.publishers_joined, step.ramp.connections], [10, true, 14]);
    const large = ["--members", "3", "--payload", "300000", "--rate", "4", "--duration", "500ms", "--publishers-join"];
    await delivers(`wss://${host}/realtime/`, [...trust, ...MIX, ...large, "--dialect", "unacked"]);
    await assertFails(`https://${host}`, [...trust, ...ENDLESS], 3, /404.*--path/);
    await assertFails(`https://${host}/realtime`, ENDLESS, 3, /not signed by a trusted authority.*--ca/);
    await assertFails(`http://${host}/realtime`, ENDLESS, 3, /use https:\/\//);
  });

  test("names the cause of a failed TLS handshake", async (t) => {
    const other = issue("other.example");
    const { url } = await startSocketIo(t, {}, other);
    await assertFails(url, ["--ca", other.certFile, ...ENDLESS], 3, /not valid for name.*other\.example/);
    await assertFails(url, ["--ca", selfSigned.certFile, ...ENDLESS], 3, /not signed by a trusted authority/);
    await assertFails(url, ["--ca", other.keyFile, ...ENDLESS], 2, /no certificate in PEM format/);
    await assertFails(`https://${await startNode(t, "")}`, ENDLESS, 3, /not TLS|port uses TLS/);
  });

  test("names the limit that refuses its clients", async (t) => {
    for (const key of ["per_ip", "connections"]) {
      const host = await startNode(t, `limits.${key} = 5`, "anonymous");
      const both = new RegExp(`warning: .*\`limits\\.${key}\`[^]*cause .*\`limits\\.${key}\``);
      await assertFails(`http://${host}`, ["--members", "8", "--duration", "100ms"], 99, both);
    }
  });

  test("ends a run in which the rules refuse every message", async (t) => {
    await assertFails(`http://${await startNode(t, "", "authenticated")}`, ENDLESS, 99, /warning: .*allow_publish/);
  });

  test("ends a run in which the server ignores the publish event", async (t) => {
    const { url } = await startSocketIo(t);
    const args = ["--ca", selfSigned.certFile, "--dialect", "emit:join,typo", ...ENDLESS];
    await assertFails(url, args, 99, /warning: the server does not answer `typo`/);
  });

  for (const [mode, perMessageDeflate] of [["on", true], ["no-context-takeover", true], ["on", { clientMaxWindowBits: 10 }]]) {
    test(`receives compressed messages from Socket.IO: ${mode}, ${JSON.stringify(perMessageDeflate)}`, async (t) => {
      const { io, url } = await startSocketIo(t, { perMessageDeflate });
      const payloads = [];
      io.on("connection", (socket) => socket.on("publish", (_room, payload) => payloads.push(payload)));
      const args = ["--ca", selfSigned.certFile, ...EMIT, ...MIX, ...SMALL, "--payload", "8000", "--compression", mode];
      const step = await delivers(url, args);
      // One uncompressed transport of the three would make it more than half.
      assert.ok(step.bytes_per_delivery < 3600, `${step.bytes_per_delivery} B per delivery`);
      assert.ok(payloads.every((payload) => payload.items.length > 30 && JSON.stringify(payload).length === 8000));
    });
  }

  test("exchanges compressed messages with a node, as text, binary and msgpack", async (t) => {
    const host = await startNode(t, `${TLS}\ncompression.enabled = true`, "anonymous");
    for (const form of [[], ["--binary", "--transport", "websocket"], ["--msgpack", "--transport", "upgrade"]]) {
      const args = ["--ca", authority.certFile, ...SMALL, "--payload", "8000", "--compression", "on"];
      const step = await delivers(`wss://${host}`, [...args, ...(form.length > 0 ? form : MIX)]);
      assert.ok(step.bytes_per_delivery < 4000, `${form}: ${step.bytes_per_delivery} B per delivery`);
    }
  });

  test("warns if the server declines compression", async (t) => {
    const { url } = await startSocketIo(t);
    const { output } = await failedLoadtest(url, ["--ca", selfSigned.certFile, ...EMIT, ...SMALL, "--compression"]);
    assert.match(output, /warning: the server declined permessage-deflate/);
  });
});
