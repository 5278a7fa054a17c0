// Checks that a Node.js application makes before Socket.IO's middleware, and the addresses on which they rely.

import { always } from "../selection.mjs";
import { request } from "../visitors.mjs";
import { admission, each, FRIEND, guarded, origins, PASSWORD, PROXY, ROUTES } from "../visits.mjs";
import { program, server } from "./node.mjs";

const ADMITS = `function admits(request) {
  if (request.headers.authorization === "${PASSWORD.authorization}") request.user = "ada";
  return Boolean(request.user) || request.socket.remoteAddress === "127.0.0.1";
}`;

/** @param {string} name @param {string} setUp @param {Partial<import("../sites.mjs").Scenario>} [more] */
const guard = (name, setUp, more) => server(name, { setUp: `${ADMITS}\n${setUp}`, visit: guarded, ...more });

const TRUST = { unset: false, "one hop": 1, loopback: "loopback" };

/** Each value of `trust proxy` has an Express application of its own. @param {string} name @param {Record<string, string>} env */
const proxies = (name, env) => program(name, `const express = require("express");
  const reply = ({ ip, protocol, hostname }, response) => response.end(JSON.stringify({ ip, protocol, hostname }));
  const apps = new Map(${JSON.stringify(Object.values(TRUST))}.map((trust) => ["/" + trust, express().set("trust proxy", trust).use(reply)]));
  serve(new Server(http.createServer((request, response) => (apps.get(request.url) ?? pages)(request, response)).listen(PORT, HOST)));`, {
  env,
  visit: (site) => each(ROUTES, async (visitor) => ({
    ...(await admission(site, visitor)),
    trust: await each(TRUST, (trust) => request(site, `/${trust}`, visitor)),
  })),
});

export default always([
  guard("allowRequest", "", { options: { allowRequest: '(request, done) => setTimeout(done, 5, "members only", admits(request))' } }),
  guard("engine middleware", `io.engine.use((request, response, next) => {
    response.setHeader("x-frame-options", "DENY");
    next(admits(request) ? undefined : new Error("members only"));
  });`),
  guard("listeners that wrap those of the engine", `const refusals = {
      request: (response) => response.writeHead(401, { "www-authenticate": "Basic", "set-cookie": "tried=1", "content-type": "text/html" }).end("sign in"),
      upgrade: (socket) => socket.end("HTTP/1.1 401 Unauthorized\\r\\nWWW-Authenticate: Basic\\r\\nContent-Length: 0\\r\\n\\r\\n"),
    };
    for (const [event, refuse] of Object.entries(refusals)) {
      const [listener] = server.listeners(event);
      server.removeAllListeners(event).on(event, (request, ...rest) => (admits(request) ? listener.call(server, request, ...rest) : refuse(rest[0])));
    }`),
  guard("an earlier upgrade listener", 'server.prependListener("upgrade", (request, socket) => admits(request) || socket.destroy());'),
  guard("a patched emit that redirects", `const emit = server.emit;
    server.emit = function (event, request, response, ...rest) {
      if (event === "request" && !admits(request)) return response.writeHead(302, { location: "/login" }).end();
      return emit.call(this, event, request, response, ...rest);
    };`),
  server("a connection listener", {
    setUp: 'server.on("connection", (socket) => socket.remoteAddress === "127.0.0.1" || socket.destroy());',
    visit: (site) => each({ local: { from: "127.0.0.1" }, guest: {} }, (visitor) => admission(site, visitor)),
  }),
  server("CORS by a listener", {
    setUp: `server.prependListener("request", (_, response) => response.setHeader("access-control-allow-origin", "${FRIEND}"));`,
    visit: origins,
  }),
  server("sessions and header events", {
    setUp: `io.engine.use(require("express-session")({ secret: "s", resave: false, saveUninitialized: true, genid: () => "fixed" }));
      io.engine.use((request, _, next) => next(void (request.user = request.session.id)));
      io.engine.on("initial_headers", (headers) => (headers["x-first"] = "1"));
      io.engine.on("headers", (headers) => (headers["x-every"] = "1"));`,
  }),
  proxies("trust proxy", {}),
  proxies("trust proxy with trusted_proxies", { STARLING_SERVER__TRUSTED_PROXIES: `["127.0.0.1", "${PROXY}"]` }),
]);
