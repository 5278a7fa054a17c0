// Certificates from OpenSSL.

import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { isIP } from "node:net";
import { saved } from "./scratch.mjs";

/** Runs OpenSSL and returns its output. */
export const openssl = (words, ...rest) => String(execFileSync("openssl", [...words.split(" "), ...rest], { stdio: "pipe" }));

/** Returns `cert` and `key` as PEM, with the paths of their files. Without an issuer the certificate is self-signed. */
export function issue(subject, { names = [subject], issuer, isLeaf, days = 2, type = "ec -pkeyopt ec_paramgen_curve:P-256" } = {}) {
  const keyFile = saved("");
  const flags = ["-subj", `/CN=${subject}`, "-keyout", keyFile];
  if (names.length > 0) flags.push("-addext", `subjectAltName=${names.map((name) => `${isIP(name) ? "IP" : "DNS"}:${name}`)}`);
  if (isLeaf) flags.push("-addext", "basicConstraints=CA:FALSE");
  if (issuer) flags.push("-CA", issuer.certFile, "-CAkey", issuer.keyFile);
  const cert = openssl(`req -x509 -nodes -days ${days} -newkey ${type}`, ...flags);
  return { cert, key: readFileSync(keyFile, "utf8"), certFile: saved(cert), keyFile };
}

/** The TOML table for a certificate's files. */
export const table = ({ certFile, keyFile }) => `{cert = "${certFile}", key = "${keyFile}"}`;
