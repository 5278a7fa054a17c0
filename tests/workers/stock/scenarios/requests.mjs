// Unusual requests, which the application must admit or refuse as it does alone, and what it can read of a connection.

import { call, client, endpoint, rawStatus, request } from "../visitors.mjs";
import { admission, each, TRANSPORTS } from "../visits.mjs";
import { program, server } from "./node.mjs";
import { asgi, wsgi } from "./python.mjs";

/** @typedef {import("../sites.mjs").Site} Site */

const HOST = "Host: chat.example";
const UPGRADE = ["Connection: upgrade", "Upgrade: websocket", "Sec-WebSocket-Version: 13", "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ=="];
/** @param {string[]} headers @returns {(target: string) => string[]} */
const get = (...headers) => (target) => [`GET ${target} HTTP/1.1`, HOST, ...headers];
/** @param {number} bytes */
const cookie = (bytes) => get(`Cookie: a=${"x".repeat(bytes)}`);

/** @type {Record<string, (target: string) => string[]>} */
const HEADS = {
  "a cookie of 7 kB": cookie(7000),
  "a cookie of 15 kB": cookie(15_000),
  "a cookie of 40 kB": cookie(40_000),
  "150 headers": get(...Array.from({ length: 150 }, (_, index) => `X-${index}: 1`)),
  "a long query": (target) => get()(`${target}&token=${"x".repeat(10_000)}`),
  "an unescaped query": (target) => get()(`${target}&filter={"a":"<b|c>"}`),
  "a Latin-1 header": get("X-Name: Zoë"),
  "its own origin with https": get("Origin: https://chat.example"),
  "HTTP/1.0": (target) => [`GET ${target} HTTP/1.0`],
  "the same host twice": get(HOST),
  "no host": (target) => [`GET ${target} HTTP/1.1`],
  "an IPv6 host without brackets": (target) => [`GET ${target} HTTP/1.1`, "Host: 2001:db8::1:8080"],
  "an absolute target": (target) => get()(`http://chat.example${target}`),
  HEAD: (target) => [`HEAD ${target} HTTP/1.1`, HOST],
};

const PROXY_HEADERS = {
  forwarded: "for=203.0.113.5;proto=https",
  "x-real-ip": "203.0.113.5",
  "x-forwarded-for": ["203.0.113.5", "198.51.100.1"],
  "x-forwarded-ssl": "on",
  "cdn-loop": "cloudflare",
  "proxy-authorization": "Basic secret",
  remote_user: "ada",
};

/** @param {Site} site */
const unusual = async (site) => ({
  ...(await each(HEADS, (head) => each({ page: "/page?a=1", handshake: endpoint("polling") }, (target) => rawStatus(site, head(target))))),
  "an upgrade over HTTP/1.0": await rawStatus(site, [`GET ${endpoint("websocket")} HTTP/1.0`, HOST, ...UPGRADE]),
  "an upgrade with the same host twice": await rawStatus(site, get(HOST, ...UPGRADE)(endpoint("websocket"))),
  "headers of proxies": await admission(site, { headers: PROXY_HEADERS }),
});

const DETAILS = `const details = ({ httpVersion, socket }) => ({
    httpVersion,
    family: socket.remoteFamily,
    localAddress: socket.localAddress,
    ownPort: [socket.localPort, server.address().port, PORT].map((port) => port === Number(process.env.OWN_PORT)),
  });
  const server = http.createServer((request, response) => response.end(JSON.stringify(details(request)))).listen(PORT);
  const allowRequest = (request, done) => done(null, (request.details = details(request)));
  serve(new Server(server, { allowRequest })).on("connection", (socket) => socket.on("details", (reply) => reply(socket.request.details)));`;

export default [
  server("unusual requests", { visit: unusual }),
  program("unusual requests with maxHeaderSize", "serve(new Server(http.createServer({ maxHeaderSize: 65536 }, pages).listen(PORT, HOST)));", { visit: unusual }),
  asgi("unusual requests to Uvicorn", { visit: unusual }),
  wsgi("unusual requests to Gunicorn", { visit: unusual }),
  program("the details of a connection", DETAILS, {
    visit: async (site) => ({
      page: await request(site, "/"),
      client: await each(TRANSPORTS, async (options) => call(await client(site, { client: options }), "details")),
    }),
  }),
  server("a limit of two clients", {
    options: { allowRequest: '(_, done) => done("full", io.engine.clientsCount < 2)' },
    visit: (site) => each({ first: 0, second: 0, third: 0 }, async () => (await client(site)).refusal ?? "admitted"),
  }),
];
