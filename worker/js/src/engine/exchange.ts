// Sends one request over a connection, and reads the response into the form in which a node relays it.

import type { IncomingMessage } from "node:http";
import type { Duplex } from "node:stream";
import { brotliDecompressSync, unzipSync } from "node:zlib";
import { request } from "../http_client.js";
import type { Headers } from "../wire/outbound.js";

export interface Reply {
  status: number;
  headers: Headers;
  body: string;
}

/** The rest of a longer response is cut off. */
const BODY_BYTES_MAX = 1024 * 1024;
/** The node has not passed a body on. */
const ABOUT_BODY = /^(content-length|transfer-encoding|expect)$/i;
/** The connection exists, and the headers have the host. */
const UNUSED_ORIGIN = "http://localhost";

/** Resolves to undefined if the server closes the connection without a response. */
export function exchange(socket: Duplex, path: string, headers: Headers): Promise<Reply | undefined> {
  return new Promise<Reply | undefined>((resolve) => {
    const lines = headers.filter(([name]) => !ABOUT_BODY.test(name)).flat();
    request(UNUSED_ORIGIN, { path, headers: lines, maxHeaderSize: BODY_BYTES_MAX, createConnection: () => socket })
      .on("error", () => resolve(undefined))
      .on("upgrade", (response) => resolve(replyOf(response, [])))
      .on("response", (response) => {
        const chunks: Buffer[] = [];
        let bytes = 0;
        response.on("data", (chunk: Buffer) => {
          chunks.push(chunk);
          if ((bytes += chunk.length) > BODY_BYTES_MAX) response.destroy();
        });
        response.on("close", () => resolve(replyOf(response, chunks)));
      })
      .end();
    // `request` throws for a path or a header that Node.js would not have accepted from a client either.
  }).catch(() => ({ status: 400, headers: [], body: "" }));
}

function replyOf({ statusCode, headersDistinct }: IncomingMessage, chunks: Buffer[]): Reply {
  const { "content-encoding": encodings, ...others } = headersDistinct;
  const headers = Object.entries(others).flatMap(([name, values = []]): Headers => values.map((it) => [name, it]));
  return { status: statusCode!, headers, body: decode(Buffer.concat(chunks), encodings?.[0]) };
}

/** A link carries the body as text. */
function decode(body: Buffer, encoding: string | undefined): string {
  if (!encoding || encoding === "identity") return body.toString();
  try {
    return (encoding === "br" ? brotliDecompressSync : unzipSync)(body, { maxOutputLength: BODY_BYTES_MAX }).toString();
  } catch {
    return "";
  }
}
