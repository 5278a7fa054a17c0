// Sends the package's own HTTP requests past the code that tracing agents and proxy packages put around `http.request`.
//
// Those copy a list of headers as if it were an object, which loses a visitor's cookies and origin. They also replace
// its trace headers, and may record the worker's key or send it to a proxy.

import http from "node:http";
import https from "node:https";

/** Taken when the package loads, because mocking libraries replace the class too. */
const { ClientRequest } = http;

/** As `request` of `node:http` or `node:https`. Without an agent, the request has a connection of its own. */
export function request(target: string | URL, options: https.RequestOptions): http.ClientRequest {
  const url = new URL(target);
  const { Agent } = url.protocol === "https:" ? https : http;
  const agent = options.createConnection ? undefined : options.agent || new Agent();
  return Reflect.construct(ClientRequest, [url, { ...options, agent }]) as http.ClientRequest;
}
