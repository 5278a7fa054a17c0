// A visitor that keeps its TLS session, and can present it again.

import { once } from "node:events";
import { connect } from "node:tls";

export const VERSIONS = ["TLSv1.2", "TLSv1.3"];

/**
 * Requests a page on a new TLS connection. In the result, `subject` is the common name of the server's certificate, and
 * `session` is the TLS session that a later connection can resume.
 * @param {number | string} port @param {import("node:tls").ConnectionOptions} options
 * @returns {Promise<{ isResumed: boolean, subject?: string, session?: Buffer, response: string }>}
 */
export async function handshake(port, options) {
  const socket = connect({ host: "127.0.0.1", port: Number(port), rejectUnauthorized: false, ...options });
  let session;
  socket.on("session", (received) => (session = received));
  await once(socket, "secureConnect");
  const [isResumed, subject] = [socket.isSessionReused(), socket.getPeerCertificate().subject?.CN];
  socket.write("GET / HTTP/1.1\r\nHost: site\r\nConnection: close\r\n\r\n");
  const response = await socket.toArray().then((chunks) => chunks.join(""), ({ code }) => code);
  return { isResumed, subject, session, response };
}
