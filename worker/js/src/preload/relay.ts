// Relays an Engine.IO request from a private port to the node. Code that names the port in PORT connects there.

import { type IncomingMessage, ServerResponse } from "node:http";
import { type Duplex, pipeline } from "node:stream";
import { request } from "../http_client.js";

const ignore = () => {};

/** `args` are those of the event `request` or `upgrade`. */
export function relay(nodeUrl: string, args: unknown[]): void {
  const [incoming, output, head] = args as [IncomingMessage, ServerResponse | Duplex, Buffer];
  const { method, url: path, rawHeaders: headers } = incoming;
  const outgoing = request(nodeUrl, { method, path, headers }).on("error", () => output.destroy());
  output.on("error", ignore).on("close", () => outgoing.destroy());
  if (output instanceof ServerResponse) {
    incoming.pipe(outgoing).on("response", (reply) => {
      pipeline(reply, output.writeHead(reply.statusCode!, reply.rawHeaders), ignore);
    });
    return;
  }
  outgoing.on("response", (reply) => pipeline(reply, writeHead(output, reply), ignore));
  outgoing.end().on("upgrade", (reply, node, early) => {
    writeHead(output, reply).write(early);
    node.write(head);
    pipeline(node, output, ignore);
    pipeline(output, node, ignore);
  });
}

function writeHead(output: Duplex, { statusCode, statusMessage, rawHeaders }: IncomingMessage): Duplex {
  const lines = rawHeaders.map((text, index) => (index % 2 === 0 ? `${text}: ` : `${text}\r\n`));
  output.write(`HTTP/1.1 ${statusCode} ${statusMessage}\r\n${lines.join("")}\r\n`, "latin1");
  return output;
}
