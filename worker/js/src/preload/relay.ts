// Relays an Engine.IO request to the node from a connection that the application itself has accepted.

import { type IncomingMessage, type RequestOptions, ServerResponse } from "node:http";
import { type Duplex, pipeline } from "node:stream";
import { CALLER_HEADER, describeCaller } from "../engine/caller.js";
import { request } from "../http_client.js";

const ignore = () => {};

/** As `relay`, but the worker gets the caller's address. Returns false for HTTP/2, and for what was relayed before. */
export function relayForCaller(nodeUrl: string, prefix: string, args: unknown[]): boolean {
  const incoming = args[0] as IncomingMessage;
  if (incoming.httpVersionMajor !== 1 || CALLER_HEADER in incoming.headers) return false;
  // With any other path, the node might forward the request as a page for 127.0.0.1.
  const path = incoming.url!.replace(/^[^?]*/, () => prefix);
  try {
    relay(nodeUrl, args, { path, headers: [CALLER_HEADER, describeCaller(incoming), ...incoming.rawHeaders] });
    return true;
  } catch {
    // A server with a lenient parser accepts headers that Node.js does not send.
    return false;
  }
}

/** `args` are those of the event `request` or `upgrade`. */
export function relay(nodeUrl: string, args: unknown[], changes?: RequestOptions): void {
  const [incoming, output, head] = args as [IncomingMessage, ServerResponse | Duplex, Buffer?];
  const { method, url: path, rawHeaders: headers } = incoming;
  const outgoing = request(nodeUrl, { method, path, headers, ...changes }).on("error", () => output.destroy());
  output.on("error", ignore).on("close", () => outgoing.destroy());
  if (output instanceof ServerResponse) {
    incoming.pipe(outgoing).on("response", (reply) => {
      if (output.headersSent) output.end();
      else pipeline(reply, output.writeHead(reply.statusCode!, reply.rawHeaders), ignore);
    });
    return;
  }
  outgoing.on("response", (reply) => pipeline(reply, writeHead(output, reply), ignore));
  outgoing.end().on("upgrade", (reply, node, early) => {
    writeHead(output, reply).write(early);
    if (head) node.write(head);
    pipeline(node, output, ignore);
    pipeline(output, node, ignore);
  });
}

function writeHead(output: Duplex, { statusCode, statusMessage, rawHeaders }: IncomingMessage): Duplex {
  const lines = rawHeaders.map((text, index) => (index % 2 === 0 ? `${text}: ` : `${text}\r\n`));
  output.write(`HTTP/1.1 ${statusCode} ${statusMessage}\r\n${lines.join("")}\r\n`, "latin1");
  return output;
}
