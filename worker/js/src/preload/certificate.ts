// Reads the key and the chain of an HTTPS server, and finds the TLS rules that the node could not apply in its place.

import { constants, createHash, createPrivateKey, X509Certificate } from "node:crypto";
import tls, { type SecureContextOptions } from "node:tls";

/** Both are in PEM, and the key is not encrypted. */
export interface Credentials {
  cert: string;
  key: string;
  tickets: Tickets;
}

/** The server's TLS ticket keys and `sessionTimeout`, with which the node resumes the same TLS sessions. */
interface Tickets {
  secret: string;
  seconds: number | undefined;
}

const CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g;
const RULES = ["pfx", "ciphers", "sigalgs", "secureProtocol", "secureOptions", "dhparam"] as const;
const HAS_CIPHER_FLAG = /--tls[-_]cipher[-_]list/.test([...process.execArgv, process.env.NODE_OPTIONS].join(" "));

/** Completes "it serves HTTPS with ...", unless the node can serve these options. The process's defaults count too. */
export function ruleInContext(options: SecureContextOptions): string | undefined {
  const rule = RULES.find((name) => options[name]);
  if (rule) return `the option ${rule}`;
  if ((options.minVersion ?? tls.DEFAULT_MIN_VERSION) !== "TLSv1.2") return "its own minVersion";
  if ((options.maxVersion ?? tls.DEFAULT_MAX_VERSION) !== "TLSv1.3") return "its own maxVersion";
  if ((options.ecdhCurve ?? tls.DEFAULT_ECDH_CURVE) !== "auto") return "its own ecdhCurve";
  if (HAS_CIPHER_FLAG || tls.DEFAULT_CIPHERS !== constants.defaultCipherList) return "its own list of ciphers";
  const isSingle = (value: unknown) => Boolean(value) && [value].flat().length === 1;
  return isSingle(options.key) && isSingle(options.cert) ? undefined : "several keys or none";
}

/** The options must have passed `ruleInContext`. */
export function credentialsOf(options: SecureContextOptions, ticketKeys: Buffer): Credentials {
  const given = [options.key!].flat()[0]!;
  const { pem, passphrase = options.passphrase } = typeof given === "object" && "pem" in given ? given : { pem: given };
  const key = createPrivateKey({ key: pem, passphrase }).export({ type: "pkcs8", format: "pem" });
  const hash = createHash("sha256").update(ticketKeys);
  const tickets = { secret: hash.update(options.sessionIdContext ?? "").digest("hex"), seconds: options.sessionTimeout };
  return { cert: chainOf(options).join(""), key: String(key), tickets };
}

/** OpenSSL completes a single certificate with its issuers in `ca`, where many applications put their chain. */
function chainOf({ cert, ca }: SecureContextOptions): X509Certificate[] {
  const chain = certificatesIn(cert);
  if (chain.length !== 1) return chain;
  const authorities = certificatesIn(ca);
  for (const last of chain) {
    const issuer = authorities.find((it) => last.checkIssued(it) && !chain.some(({ raw }) => raw.equals(it.raw)));
    if (issuer) chain.push(issuer);
  }
  return chain;
}

function certificatesIn(option: SecureContextOptions["cert"] = []): X509Certificate[] {
  const blocks = [option].flat().flatMap((pem) => Buffer.from(pem).toString().match(CERTIFICATE) ?? []);
  return blocks.map((pem) => new X509Certificate(pem));
}
