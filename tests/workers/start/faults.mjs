// An application with a guard at each level, in which a step of the worker's start fails.

import assert from "node:assert/strict";
import { fileURLToPath } from "node:url";
import { starling } from "../../support/cluster.mjs";
import { Application } from "./harness.mjs";
import { clientAt, edit, site } from "./service.mjs";

/** Each guard refuses the clients whose query has its name. `addGuards` adds those that need no option. */
export const GUARDED = `
  const refusal = (name, { url }) => (url.includes("refuse=" + name) ? new Error(name) : undefined);
  ${site("page", `{ allowRequest: (request, done) => done(null, !refusal("option", request)) }`)}
  function addGuards() {
    io.engine.use((request, _, next) => next(refusal("engine", request)));
    io.engine.on("connection", (connection) => refusal("listener", connection.request) && connection.close(true));
    for (const namespace of [io.sockets, io.of("/shop")]) {
      const desk = namespace.to("desk");
      namespace.use((socket, next) => next(refusal("namespace", socket.request)));
      namespace.on("connection", (socket) => socket.join("desk"));
      namespace.adapter.on("join-room", (room) => room === "desk" && desk.emit("said", namespace.name));
    }
  }`;

export async function startWithFault(test, source, variables, flags = []) {
  const app = await Application.create(test);
  edit(app, source);
  const script = 'NODE_OPTIONS="--require \\"$0\\" $NODE_OPTIONS" exec node server.js';
  const command = ["sh", "-c", script, fileURLToPath(new URL("fault.cjs", import.meta.url))];
  return app.spawn([starling(), "start", ...flags, "--", ...command], { PORT: app.port, ...variables });
}

/** Checks the reason, the broadcasts and the guards. */
export async function assertGuardedStock(app) {
  await app.until(() => /as a stock server, because .*injected/.test(app.output) || app.child.exitCode !== null);
  assert.equal(app.child.exitCode, null, app.output);
  const transports = ["websocket"];
  for (const name of ["/", "/shop"]) {
    const { seen } = clientAt(app, app.url + name, { transports });
    await app.until(() => seen.said.length > 0);
    assert.deepEqual([seen.said[0], seen.hello], [name, name === "/" ? ["page as stock"] : []]);
  }
  for (const refuse of ["option", "engine", "listener", "namespace"]) {
    const client = app.client({ transports, query: { refuse }, reconnection: false });
    const outcome = await new Promise((resolve) => {
      client.on("connect", () => resolve("admitted")).on("connect_error", () => resolve("refused"));
      client.io.on("close", () => resolve("refused"));
    });
    assert.equal(outcome, "refused", refuse);
  }
  assert.equal(await app.page(), "200 page");
}
