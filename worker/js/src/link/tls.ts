// TLS for a link: the name that a node's certificate must have, and the remedies for a failed handshake.

import { isIP, type Socket } from "node:net";
import { type ConnectionOptions, TLSSocket } from "node:tls";
import { StarlingError } from "../errors.js";
import type { TlsOptions } from "../types.js";

const hasName = (url: URL) => !url.hostname.startsWith("[") && !isIP(url.hostname);

/** Certificates rarely list addresses, so a node that is dialled by its address must prove the name of a seed. */
export function tlsFor(origin: string, seeds: readonly URL[], options: TlsOptions = {}): ConnectionOptions {
  const named = [new URL(origin), ...seeds].find(hasName);
  return { ...options, ...(named && { servername: named.hostname }) };
}

/** Refuses TLS options that would be ignored, since their user expects encryption. */
export function checkTls(url: URL, options: TlsOptions | undefined): void {
  if (options && url.protocol !== "https:") {
    throw new StarlingError("invalid_argument", "the option tls needs a url that starts with https");
  }
}

/** Adds the remedy to an error of the handshake. Other errors are returned unchanged. */
export function explainTls(error: NodeJS.ErrnoException, socket: Socket | null): Error {
  const refused = (message: string) => new StarlingError("link_refused", message, { cause: error });
  if (!(socket instanceof TLSSocket)) return error;
  if (/wrong version number|packet length too long/.test(error.message)) {
    return refused(
      "the url is https, but this port has no TLS; set server.admin_tls on every node, " +
        "or set each node's server.admin_url to a TLS proxy of its own",
    );
  }
  // The certificate of a worker port has no authority, and is verified before the request begins.
  if (!socket.authorizationError || String(socket.authorizationError) !== (error.code ?? error.message)) return error;
  const remedy =
    error.code === "ERR_TLS_CERT_ALTNAME_INVALID"
      ? "it must be valid for the host in the worker's url, or in the node's server.admin_url"
      : "pass a private authority as tls.ca or in NODE_EXTRA_CA_CERTS";
  return refused(`the node's TLS certificate was refused (${error.message}); ${remedy}`);
}
