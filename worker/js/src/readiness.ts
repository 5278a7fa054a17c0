// A readiness probe for supervisors such as Kubernetes, on the port in STARLING_READY_PORT.

import { createServer } from "node:http";
import { type Report, StarlingError } from "./errors.js";
import { clearTimeout, setTimeout } from "./timers.js";

const RETRY_MS = 1000;

/** Serves the probe if the variable is set, without keeping the process alive. Returns the function that stops it. */
export function serveReadiness(isReady: () => boolean, report: Report): () => void {
  const text = process.env.STARLING_READY_PORT?.trim();
  if (!text) return () => {};
  const port = Number(text);
  if (!Number.isInteger(port) || port < 1 || port > 65535) {
    throw new StarlingError(
      "invalid_argument",
      `STARLING_READY_PORT must be a port number, but is ${JSON.stringify(text)}`,
    );
  }
  const server = createServer((_request, response) => {
    response.writeHead(isReady() ? 200 : 503, { connection: "close" }).end();
  });
  let retry: NodeJS.Timeout | undefined;
  server.on("connection", (socket) => socket.unref());
  server.on("error", (error: NodeJS.ErrnoException) => {
    // Another process of the same pod has the port. This one takes over when that ends.
    if (error.code === "EADDRINUSE") retry = setTimeout(() => server.listen(port), RETRY_MS).unref();
    else report(new StarlingError("readiness_failed", `cannot serve STARLING_READY_PORT: ${error.message}`));
  });
  server.listen(port).unref();
  return () => {
    clearTimeout(retry);
    server.close();
  };
}
