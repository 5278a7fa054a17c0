// Applications whose libraries are changed as a later release may change them.

import assert from "node:assert/strict";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { isolate } from "../../support/machines.mjs";
import { Service, WAIT_MS } from "../../support/service/service.mjs";

await isolate();

const cwd = fileURLToPath(new URL(".", import.meta.url));
const serve = (t, command) => new Service({ mode: "keep", command, cwd }, { test: t }).add();

const SYNCHRONOUS = `
  require("node:module").registerHooks({
    load(url, context, next) {
      const loaded = next(url, context);
      return url.endsWith("/socket.io/dist/socket.js") ? { ...loaded, source: String(loaded.source).replaceAll("process.nextTick(", "((step) => step())(") } : loaded;
    },
  });
  const http = require("node:http").createServer();
  require("socket.io")(http).on("connection", (socket) => socket
    .use((event, next) => { try { next(); } catch (error) { event.at(-1)(error.name); } })
    .on("count", (order, ack) => ack(order.items.length)));
  http.listen(process.env.PORT);`;

test("if socket.io calls handlers within `next`, middleware catches their exceptions", async (t) => {
  const instance = await serve(t, [process.execPath, "-e", SYNCHRONOUS]);
  await instance.confirmWorker();
  const client = await instance.connect();
  const count = (order) => client.timeout(WAIT_MS).emitWithAck("count", order);
  assert.deepEqual([await count({}), await count({ items: [1] })], ["TypeError", 1]);
});

const WITHOUT_SERVER_PARAMETER = `import inspect, os, textwrap, socketio, uvicorn
for name, old, new in [("_handle_event", "self, sid,", "sid,"), ("_handle_event_internal", "self, server, sid,", "self, sid,")]:
    source = textwrap.dedent(inspect.getsource(getattr(socketio.AsyncServer, name))).replace(old, new).replace("server.", "self.")
    exec(source, vars(socketio.async_server))
    setattr(socketio.AsyncServer, name, getattr(socketio.async_server, name))
sio = socketio.AsyncServer(async_mode="asgi")
sio.on("echo", lambda _, value: value)
uvicorn.run(socketio.ASGIApp(sio), host="0.0.0.0", port=int(os.environ["PORT"]), log_level="warning")`;

test("if python-socketio has changed a parameter, the application serves as a stock server", async (t) => {
  const instance = await serve(t, [process.env.WORKER_PYTHON, "-Bc", WITHOUT_SERVER_PARAMETER]);
  assert.equal(await (await instance.connect()).timeout(WAIT_MS).emitWithAck("echo", 7), 7);
  await instance.program.printed(/stock server.*has changed _handle_event_internal\(sid, /);
});
