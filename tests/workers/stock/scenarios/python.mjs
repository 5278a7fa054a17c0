// The options of python-socketio and python-engineio, and their web servers, mounts, guards and stops.

import parser from "socket.io-msgpack-parser";
import { always } from "../selection.mjs";
import { STOPS } from "../stopping.mjs";
import { call, client, polling, request } from "../visitors.mjs";
import { admission, described, each, FRIEND, guarded, largePoll, ordinary, origins, PASSWORD, ROUTES, sizes, TRANSPORTS } from "../visits.mjs";

/** @typedef {import("../sites.mjs").Scenario} Scenario @typedef {Partial<Scenario> & {mount?: Record<string, string>, setUp?: string}} Parts */

const keywords = (options = {}) => Object.entries(options).map(([name, value]) => `${name}=${value}`).join(", ");

/** @param {string} name @param {string} source @param {Parts} parts @returns {Scenario} */
function program(name, source, parts) {
  const files = { "app.py": `import json, os, socketio\nfrom common import *\n${source}`, "note.txt": "a static file" };
  return { name: `Python: ${name}`, command: "python app.py", visit: ordinary, ...parts, options: { ...parts.options, ...parts.mount }, files };
}

export const UVICORN = "python -m uvicorn --port OWN_PORT app:app";
export const GUNICORN = "python -m gunicorn -b 127.0.0.1:OWN_PORT --threads 50 app:app";

/** @param {string} name @param {Parts} parts */
export function asgi(name, parts) {
  const options = { async_mode: '"asgi"', ...parts.options };
  const mount = { socketio_server: "sio", other_asgi_app: "asgi_pages", on_startup: "start", on_shutdown: 'lambda: record("shutdown", list(sio.manager.rooms))', ...parts.mount };
  return program(name, `sio = socketio.AsyncServer(${keywords(options)})
serve(sio)
async def start(): pass
app = inner = socketio.ASGIApp(${keywords(mount)})
${parts.setUp ?? ""}`, { command: UVICORN, ...parts, options, mount });
}

/** @param {string} name @param {Parts} parts */
export function wsgi(name, parts) {
  const options = { async_mode: '"threading"', ...parts.options };
  const mount = { socketio_app: "sio", wsgi_app: "wsgi_pages", ...parts.mount };
  return program(name, `sio = socketio.Server(${keywords(options)})
serve(sio)
app = inner = socketio.WSGIApp(${keywords(mount)})
${parts.setUp ?? ""}`, { command: GUNICORN, ...parts, options, mount });
}

const SECRET = `"${PASSWORD.authorization}"`;
const ASGI_GUARD = `async def app(scope, receive, send):
    if scope["type"] != "lifespan":
        if dict(scope["headers"]).get(b"authorization") == b${SECRET}: scope["user"] = "ada"
        elif scope["client"][0] != HOST: return await asgi_reply(scope, send, 401, "sign in")
    await inner(scope, receive, send)`;
const WSGI_GUARD = `def guard(environ, respond):
    if environ.get("HTTP_AUTHORIZATION") == ${SECRET}: environ["REMOTE_USER"] = "ada"
    elif environ["REMOTE_ADDR"] != HOST:
        respond("401 Unauthorized", [("WWW-Authenticate", "Basic"), ("Content-Type", "text/html")])
        return [b"sign in"]
    return inner(environ, respond)`;
const FLASK = `import flask, flask_socketio
app = flask.Flask(__name__)
app.get("/page")(lambda: summary(flask.request.environ))
sio = flask_socketio.SocketIO(app, async_mode="threading")
serve(sio.server)
${WSGI_GUARD}
inner, app.wsgi_app = app.wsgi_app, guard
if __name__ == "__main__": sio.run(app, port=PORT, allow_unsafe_werkzeug=True)`;
const AIOHTTP = `from aiohttp import web
@web.middleware
async def guard(request, handler):
    if request.headers.get("authorization") == ${SECRET}: request["user"] = "ada"
    elif request.remote != HOST: raise web.HTTPUnauthorized()
    return await handler(request)
async def page(request): return web.json_response(request_summary(request))
app = web.Application(middlewares=[guard])
app.router.add_get("/page", page)
sio = socketio.AsyncServer(async_mode="aiohttp")
serve(sio)
sio.attach(app, socketio_path="live")
web.run_app(app, host=HOST, port=PORT)`;

/** @param {import("../sites.mjs").Site} site */
const defaults = async (site) => ({
  ...(await ordinary(site)),
  origins: await origins(site),
  large: await largePoll(site),
  ...(await each(ROUTES, (visitor) => admission(site, visitor))),
});

/** Without sticky sessions, a stock server with several processes cannot serve polling. @param {import("../sites.mjs").Site} site */
const siblings = (site) => each({ ...Array(12).fill(PASSWORD), guest: {} }, (headers) => described(site, { headers, client: TRANSPORTS.websocket }));

/** Whether events with that many attachments, and with one more, reach their handler. @param {import("../sites.mjs").Site} site @param {number} limit */
const attachments = (site, limit) => each({ below: limit, above: limit + 1 }, async (count) => {
  const socket = await client(site, { client: TRANSPORTS.websocket });
  let handled = false;
  socket.emit("ignore", Array(count).fill(Buffer.from("x")), () => (handled = true));
  return { next: await call(socket, "echo", 1), handled };
});

export default [
  asgi("Uvicorn", { visit: defaults }),
  wsgi("Gunicorn", { visit: async (site) => ({ ...(await defaults(site)), root: await request(site, "/page/page", { headers: { SCRIPT_NAME: "/page" } }) }) }),
  asgi("path and limits", {
    options: { ping_interval: "(41, 2)", ping_timeout: "42", max_http_buffer_size: "5000", cors_allowed_origins: `["${FRIEND}"]`, cors_credentials: "False", logger: "True", engineio_logger: "True", monitor_clients: "False" },
    mount: { socketio_path: '"live/io"', static_files: '{"/note": "note.txt"}' },
    visit: async (site, visitor = { path: "/live/io/" }) => ({
      ...(await ordinary(site, visitor)),
      origins: await origins(site, visitor),
      sizes: await sizes(site, 5000, visitor),
      file: await request(site, "/note"),
      "other path": await polling(site),
    }),
  }),
  asgi("handlers", {
    options: { always_connect: "True", async_handlers: "False", namespaces: '"*"', json: "json", cors_allowed_origins: '"*"', compression_threshold: "5000" },
    visit: async (site) => ({ ...(await ordinary(site)), origins: await origins(site), large: await largePoll(site) }),
  }),
  asgi("cookie and no upgrades", {
    options: { cookie: '"route"', allow_upgrades: "False", http_compression: "False", cors_allowed_origins: "[]" },
    visit: async (site) => ({ ...(await ordinary(site)), origins: await origins(site), large: await largePoll(site) }),
  }),
  asgi("only WebSocket and MessagePack", {
    options: { transports: '["websocket"]', serializer: '"msgpack"' },
    visit: (site) => admission(site, { client: { parser, auth: {} } }),
  }),
  asgi("no binary packets", {
    options: { allow_binary_packets: "False", cors_trust_forwarded_headers: "True" },
    visit: async (site) => ({
      attachments: await attachments(site, 0),
      origin: await polling(site, { from: "127.0.0.1", headers: { origin: FRIEND, "x-forwarded-host": new URL(FRIEND).host, "x-forwarded-proto": "https" } }),
    }),
  }),
  ...[2, 20].map((count) => asgi(`${count} attachments`, { options: { max_binary_attachment_count: `${count}` }, visit: (site) => attachments(site, count) })),
  asgi("the Redis manager", {
    options: { client_manager: 'socketio.AsyncRedisManager(os.environ["REDIS_URL"])', cors_allowed_origins: `lambda origin, *_: origin == "${FRIEND}"` },
    redis: true,
    visit: async (site) => ({ ...(await ordinary(site)), origins: await origins(site) }),
  }),
  asgi("an ASGI mount", {
    setUp: `async def app(scope, receive, send):
    if scope["type"] == "lifespan": await inner(scope, receive, send)
    elif scope["path"].startswith("/app/"): await inner({**scope, "root_path": "/app", "path": scope["path"][4:]}, receive, send)
    else: await asgi_pages(scope, receive, send)`,
    visit: async (site) => ({ ...(await ordinary(site, { path: "/app/socket.io/" })), "other path": await polling(site) }),
  }),
  wsgi("a WSGI mount", {
    setUp: 'from werkzeug.middleware.dispatcher import DispatcherMiddleware\napp = DispatcherMiddleware(wsgi_pages, {"/app": inner})',
    visit: (site) => ordinary(site, { path: "/app/socket.io/" }),
  }),
  ...always([
    asgi("ASGI middleware", { setUp: ASGI_GUARD, visit: guarded }),
    wsgi("WSGI middleware", { setUp: `${WSGI_GUARD}\napp = guard`, visit: guarded }),
    wsgi("gevent", { options: { async_mode: '"gevent"' }, command: `${GUNICORN} -k gevent`, setUp: `${WSGI_GUARD}\napp = guard`, visit: guarded }),
    asgi("two Uvicorn processes", { command: `${UVICORN} --workers 2 --timeout-worker-healthcheck 60`, processes: 2, flags: ["--adapter", "keep"], setUp: ASGI_GUARD, visit: siblings }),
    wsgi("two Gunicorn processes", { command: `${GUNICORN} -w 2`, processes: 2, flags: ["--adapter", "keep"], setUp: `${WSGI_GUARD}\napp = guard`, visit: siblings }),
    program("Flask-SocketIO", FLASK, { visit: guarded }),
    program("flask run", FLASK, { command: "python -m flask run --port OWN_PORT", visit: guarded }),
    program("aiohttp", AIOHTTP, { visit: (site) => guarded(site, { path: "/live/" }) }),
  ]),
  ...["SIGTERM", "Ctrl-C", "restart", "reload"].map((way) => asgi(way, { visit: STOPS[way] })),
];
