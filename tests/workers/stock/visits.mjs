// Series of requests and clients that several scenarios use.

import { call, client, endpoint, limited, next, polling, recorded, request, using, websocket } from "./visitors.mjs";

/** @typedef {import("./sites.mjs").Site} Site @typedef {import("./visitors.mjs").Visitor} Visitor */

export const TRANSPORTS = { polling: { transports: ["polling"] }, websocket: { transports: ["websocket"] } };
export const FRIEND = "https://friend.example";
export const PASSWORD = { authorization: "Basic secret" };

/** Visits in turn, and keeps the names. @template T @param {Record<string, T>} cases @param {(value: T, name: string) => unknown} visit */
export async function each(cases, visit) {
  const seen = {};
  for (const [name, value] of Object.entries(cases)) seen[name] = await visit(value, name);
  return seen;
}

/** A client's refusal, or what the application sees of it. @param {Site} site @param {Visitor} [visitor] */
export async function described(site, visitor) {
  const socket = await client(site, visitor);
  const seen = socket.refusal ? { refusal: socket.refusal } : { request: await call(socket, "describe") };
  socket.disconnect();
  return seen;
}

/** Every way in for one visitor. @param {Site} site @param {Visitor} [visitor] */
export async function admission(site, visitor = {}) {
  return {
    page: await request(site, "/page", visitor),
    polling: await polling(site, visitor),
    upgrade: await websocket(site, visitor),
    client: await each(TRANSPORTS, (options) => described(site, using(visitor, options))),
  };
}

/** Acks, a broadcast, and three ways to leave. @param {Site} site @param {Visitor} [visitor] */
export async function chat(site, visitor = {}) {
  const transports = visitor.client?.transports ?? ["websocket"];
  const ways = { leaves: (socket) => socket.disconnect(), kicked: (socket) => socket.emit("kick"), closes: (socket) => socket.io.engine.close() };
  const members = await each(ways, (_, name) => client(site, using(visitor, { transports, auth: { name } })));
  const all = [await client(site, visitor), ...Object.values(members)];
  for (const socket of all) {
    if (socket.refusal) throw new Error(`a client cannot connect: ${JSON.stringify(socket.refusal)}`);
    await call(socket, "join", "room");
  }
  const news = Promise.all(all.map((socket) => next(socket, "news")));
  all[0].emit("publish", "room", "grüße 🐦");
  return {
    news: await news,
    count: await call(all[0], "count", "room"),
    echo: await call(all[0], "echo", { list: [1.5, null, "é"], bytes: Buffer.from([0, 255]) }),
    ends: await each(members, async (socket, name) => {
      ways[name](socket);
      return { client: await limited(socket.ended), application: await recorded(site, `disconnect of ${name}`), events: socket.events };
    }),
  };
}

/** What every application must do. @param {Site} site @param {Visitor} [visitor] */
export async function ordinary(site, visitor = {}) {
  const banned = await client(site, using(visitor, { auth: { banned: true } }));
  return {
    ...(await admission(site, visitor)),
    banned: banned.refusal ?? (await limited(banned.ended)),
    namespace: (await client(site, { ...visitor, namespace: "/other" })).refusal,
    chat: await chat(site, visitor),
  };
}

/** Pages of four origins. @param {Site} site @param {Visitor} [visitor] */
export function origins(site, visitor = {}) {
  return each({ own: site.url, friend: FRIEND, stranger: "https://stranger.example", sandboxed: "null" }, async (origin) => {
    const page = { ...visitor, headers: { ...visitor.headers, origin } };
    const headers = { origin, "access-control-request-method": "POST", "access-control-request-headers": "x-token" };
    return {
      preflight: await request(site, endpoint("polling", visitor), { method: "OPTIONS", headers }),
      polling: await polling(site, page),
      upgrade: await websocket(site, page),
    };
  });
}

/** A visitor with the password, one without, and a local one. @param {Site} site @param {Visitor} [visitor] */
export async function guarded(site, visitor = {}) {
  const visitors = { member: { headers: PASSWORD }, guest: {}, local: { from: "127.0.0.1" } };
  return { ...(await each(visitors, (one) => admission(site, { ...visitor, ...one }))), chat: await chat(site, { ...visitor, ...visitors.member }) };
}

export const PROXY = "127.0.0.7";
const FORWARDED = { host: "chat.example", "x-forwarded-for": "203.0.113.5", "x-forwarded-proto": "https" };
/** @type {Record<string, Visitor>} Requests as they arrive without a proxy, from a local one and from a remote one. */
export const ROUTES = {
  "no proxy": {},
  "local caller": { from: "127.0.0.1" },
  "local proxy": { from: "127.0.0.1", headers: FORWARDED },
  "remote proxy": { from: PROXY, headers: FORWARDED },
};

/** Messages just below and above a size limit. @param {Site} site @param {number} limit @param {Visitor} [visitor] */
export function sizes(site, limit, visitor = {}) {
  return each(TRANSPORTS, async (options) => {
    const socket = await client(site, using(visitor, options));
    return each({ below: limit - 100, above: limit + 100 }, async (size) => (await call(socket, "echo", "x".repeat(size))).slice(0, 20));
  });
}

/** A polling session in the main namespace. Returns the target of its requests. @param {Site} site */
export async function session(site) {
  const target = `${endpoint("polling")}&sid=${(await request(site, endpoint("polling"))).body.sid}`;
  await request(site, target, { method: "POST", send: (sent) => sent.end("40") });
  await request(site, target);
  return target;
}

/** A poll with 2 kB, by a client that accepts gzip. @param {Site} site */
export async function largePoll(site) {
  const target = await session(site);
  await request(site, target, { method: "POST", send: (sent) => sent.end(`421["echo","${"x".repeat(2000)}"]`) });
  return { poll: await request(site, target, { headers: { "accept-encoding": "gzip" } }) };
}
