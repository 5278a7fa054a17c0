// Certificates from OpenSSL, in a folder that is removed when the process exits.

import { execFileSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

const folder = mkdtempSync(join(tmpdir(), "starling-certificates-"));
process.once("exit", () => rmSync(folder, { recursive: true, force: true }));

/** Runs OpenSSL and returns its output. */
export const openssl = (words, ...rest) => String(execFileSync("openssl", [...words.split(" "), ...rest], { stdio: "pipe" }));

/** Writes a new file and returns its path. */
export function saved(content) {
  const path = join(folder, randomUUID());
  writeFileSync(path, content, { mode: 0o600 });
  return path;
}

/** Returns `cert` and `key` as PEM, with the paths of their files. Without an issuer the certificate is self-signed. */
export function issue(subject, { names = [subject], issuer, isLeaf, days = 2, type = "ec -pkeyopt ec_paramgen_curve:P-256" } = {}) {
  const keyFile = saved("");
  const flags = ["-subj", `/CN=${subject}`, "-keyout", keyFile];
  if (names.length > 0) flags.push("-addext", `subjectAltName=${names.map((name) => `DNS:${name}`)}`);
  if (isLeaf) flags.push("-addext", "basicConstraints=CA:FALSE");
  if (issuer) flags.push("-CA", issuer.certFile, "-CAkey", issuer.keyFile);
  const cert = openssl(`req -x509 -nodes -days ${days} -newkey ${type}`, ...flags);
  return { cert, key: readFileSync(keyFile, "utf8"), certFile: saved(cert), keyFile };
}

/** The TOML table for a certificate's files. */
export const table = ({ certFile, keyFile }) => `{cert = "${certFile}", key = "${keyFile}"}`;
