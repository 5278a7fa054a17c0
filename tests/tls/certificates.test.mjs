// Several certificates on the client port, and certificate files in the forms in which people have them.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { test } from "node:test";
import { connect } from "node:tls";
import { issue, openssl, table } from "../support/certificates.mjs";
import { starling } from "../support/cluster.mjs";
import { withNodes } from "../support/configured.mjs";
import { handshake, VERSIONS } from "../support/resumption.mjs";
import { saved } from "../support/scratch.mjs";
import { until } from "../support/wait.mjs";

const root = issue("root");
const middle = issue("middle", { issuer: root });
const leaf = issue("localhost", { issuer: middle });
const files = (cert, key = leaf.key) => ({ certFile: saved(cert), keyFile: saved(key) });
const settings = (first, ...others) => `server.tls = ${table(first)}\n${others.length ? `server.certificates = [${others.map(table)}]` : ""}`;

/** The subject of the certificate that the node presents. The chain is verified if the options have a `ca`. */
async function subject(node, servername, options = {}) {
  const socket = connect({ host: "127.0.0.1", port: new URL(node.url).port, servername, rejectUnauthorized: "ca" in options, ...options });
  await once(socket, "secureConnect");
  const { CN } = socket.getPeerCertificate().subject;
  socket.destroy();
  return CN;
}

function refusal(text) {
  const file = saved(`${text}\nworkers.enabled = true`);
  const { status, stderr } = spawnSync(starling(), ["config", "check", "--config", file], { encoding: "utf8" });
  assert.equal(status, 78, stderr);
  return stderr;
}

test("a client gets the certificate for its name and key type, and each is renewed on its own", () => {
  const wild = issue("wild", { names: ["*.a.test"] });
  const exact = issue("exact", { names: ["www.a.test", "B.test"], days: 1 });
  const rsa = issue("rsa", { names: ["b.test"], type: "rsa:2048" });
  return withNodes(1, settings(leaf, wild, exact, rsa), async ([node]) => {
    const expected = { "x.a.test": "wild", "WWW.a.test": "exact", "b.test": "exact", "a.test": "localhost", "x.y.a.test": "localhost", "": "localhost" };
    for (const [name, chosen] of Object.entries(expected)) assert.equal(await subject(node, name), chosen, name);
    assert.equal(await subject(node, "b.test", { sigalgs: "rsa_pss_rsae_sha256" }), "rsa");
    const expiry = async () => 1000 * (await node.metric("starling_tls_certificate_expiry_seconds"));
    assert.equal(await expiry(), Date.parse(new X509Certificate(exact.cert).validTo));

    const renewed = issue("renewed", { names: ["c.test"] });
    writeFileSync(wild.certFile, "damaged");
    writeFileSync(exact.certFile, renewed.cert);
    writeFileSync(exact.keyFile, renewed.key);
    await until(async () => (await subject(node, "c.test")) === "renewed", 30_000, () => "the renewal");
    assert.equal(await subject(node, "www.a.test"), "wild");
    assert.equal(await expiry(), Date.parse(new X509Certificate(leaf.cert).validTo));
  });
});

for (const maxVersion of VERSIONS) {
  test(`a client of ${maxVersion} resumes its session at the client port, for its name, until a renewal`, () => {
    const [first, other] = [issue("first"), issue("other", { names: ["b.test"] })];
    return withNodes(1, `${settings(first, other)}\nserver.admin_tls = ${table(first)}`, async ([node]) => {
      const visit = (url, options) => handshake(new URL(url).port, { maxVersion, servername: "b.test", ...options });
      const [{ session }, atAdmin] = [await visit(node.url), await visit(node.admin)];
      // Open more TLS sessions than a server-side session cache would hold. The first session must still resume.
      for (let wave = 0; wave < 15; wave++) await Promise.all([node.url, node.admin].flatMap((url) => Array.from({ length: 20 }, () => visit(url))));
      const again = await visit(node.url, { session });
      assert.deepEqual([again.isResumed, again.response.startsWith("HTTP/1.1")], [true, true]);
      assert.equal((await visit(node.url, { session, servername: "a.test" })).isResumed, false);
      for (const it of [session, atAdmin.session]) assert.equal((await visit(node.admin, { session: it })).isResumed, false);

      const renewed = issue("renewed", { names: ["b.test"] });
      writeFileSync(other.certFile, renewed.cert);
      writeFileSync(other.keyFile, renewed.key);
      await until(async () => (await visit(node.url, { session })).subject === "renewed", 30_000, () => "the renewal");
      assert.equal((await visit(node.url, { session: (await visit(node.url)).session })).isResumed, true);
    });
  });
}

test("a chain is served whole, however it was joined", () => {
  const forms = Object.entries({
    joined: (cert, key) => files(cert.trim() + middle.cert.trim(), key),
    reversed: (cert, key) => files(root.cert + middle.cert + cert, key),
    combined: (cert, key) => files(...Array(2).fill([key, cert, middle.cert].map((pem) => pem.trim()).join(""))),
    spaces: (cert, key) => files(...[cert + middle.cert, key].map((pem) => pem.replaceAll("\n", " "))),
    json: (cert, key) => files(JSON.stringify(cert + middle.cert), JSON.stringify(key)),
    annotated: (cert, key) => files(`${cert.trim()}Bag Attributes\n${middle.cert}${root.cert.replace(/^/gm, "# ")}`, key),
  });
  const pairs = forms.map(([name, write]) => {
    const { cert, key } = issue(`${name}.test`, { issuer: middle });
    return write(cert, key);
  });
  return withNodes(1, settings(...pairs), async ([node]) => {
    for (const [name] of forms) assert.equal(await subject(node, `${name}.test`, { ca: root.cert }), `${name}.test`);
  });
});

const request = openssl("req -new -subj /CN=old -key", leaf.keyFile);

test("a certificate without extensions is served", () => {
  const old = openssl("x509 -req -in", saved(request), "-signkey", leaf.keyFile);
  return withNodes(1, settings(files(old)), async ([node]) => assert.equal(await subject(node, "old", { ca: old }), "old"));
});

test("unusable files are refused with their cause, and without their content", () => {
  const withoutLine = (pem, line) => pem.trim().split("\n").toSpliced(line, 1).join("\n") + "\n";
  for (const [pair, cause] of [
    [issue("a", { type: "ec -pkeyopt ec_paramgen_curve:P-521" }), /a P-521 key; use RSA/],
    [issue("a", { type: "ec -pkeyopt ec_paramgen_curve:P-256 -pkeyopt ec_param_enc:explicit" }), /explicit curve/],
    [issue("a", { type: "rsa:1024" }), /unsupported size/],
    [issue("a", { type: "ed448" }), /an Ed448 key/],
    [files(leaf.key, leaf.cert), /swapped/],
    [files(request), /signing request/],
    [files(btoa(leaf.cert)), /base64 -d/],
    [files(openssl("crl2pkcs7 -nocrl -certfile", leaf.certFile)), /PKCS #7/],
    [files(leaf.cert, openssl("pkey -pubout -in", leaf.keyFile)), /a public key/],
    [files(leaf.cert, withoutLine(leaf.key, -1)), /cut off/],
    [files(middle.cert), /no certificate there was issued for this key/],
    ...[0, 3, -1].map((line) => [files(leaf.cert + withoutLine(middle.cert, line) + root.cert), /damaged certificate/]),
  ]) {
    const message = refusal(settings(pair));
    assert.match(message, cause);
    assert.ok(!message.includes(leaf.key.split("\n")[1]));
  }
});

test("a certificate that would never be used is refused", () => {
  assert.match(refusal(settings(leaf, issue("a", { names: [] }))), /certificates\[0\].*no DNS name/);
  assert.match(refusal(`server.certificates = [${table(leaf)}]`), /needs "server.tls"/);
  assert.match(refusal(`server.admin_tls.cert = "${leaf.certFile}"`), /needs "server.admin_tls.key"/);
});
