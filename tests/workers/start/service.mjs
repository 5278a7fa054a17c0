// A Node.js application under `starling start`, and visitors at its own addresses.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { get } from "node:http";
import { starling } from "../../support/cluster.mjs";
import { Application } from "./harness.mjs";

/** The source of `server` and `io`. A page is `name`, and the greeting also states who holds the connection. */
export const site = (name, options = "{}") => `
  const server = require("http").createServer((_, response) => response.end("${name}"));
  const io = greet(require("socket.io")(server, ${options}), "${name}");`;

/** Only a connection of a stock engine has a ping timer. */
const PRELUDE = `
  const PORT = Number(process.env.PORT), log = (...words) => console.log(">", words.join(" "));
  const greet = (io, name) => io.on("connection", (socket) =>
    socket.emit("hello", name + (socket.conn.pingIntervalTimer ? " as stock" : " as a worker"))).server;`;

/** Writes a program that can use `PORT`, `log` and `greet`. */
export function edit(app, source, name = "server.js") {
  app.write(name, PRELUDE + source);
}

export function start(app, flags = [], variables = {}) {
  return app.spawn([starling(), "start", ...flags, "--", "node", "server.js"], { PORT: app.port, ...variables });
}

/** Starts `source` as the application. */
export async function service(test, source, flags, variables) {
  const app = await Application.create(test);
  edit(app, source);
  return start(app, flags, variables);
}

/** The variables that make an application the only instance of a cluster. */
export function clusterOf({ port }) {
  const address = `127.0.0.1:${port + 2}`;
  return { STARLING_CLUSTER: address, STARLING_CLUSTER__MESH_LISTEN: address, STARLING_SECRET: randomBytes(32).toString("hex") };
}

/**
 * Asserts that `starling start` exits with an error, and that the application has never served.
 * @param {RegExp} reason Must match the last line of the output.
 */
export async function refused(app, reason) {
  await app.until(() => app.child.exitCode !== null);
  assert.notEqual(await app.exited, 0);
  assert.match(app.output.trim().split("\n").at(-1), reason);
  assert.doesNotMatch(app.output, /the application serves pid/);
}

export const restart = (app) => app.deploy("restart", [], { cwd: app.folder });

/** Resolves to the body of a page, or to the code of the error. */
export function page(port, options = {}, send = get) {
  return new Promise((resolve) => {
    const read = (response) => response.toArray().then((chunks) => chunks.join(""), ({ code }) => code);
    send({ host: "127.0.0.1", port, agent: false, ...options }, (response) => resolve(read(response)))
      .on("error", ({ code }) => resolve(code));
  });
}

/** A client of the application at this port or URL. */
export function clientAt(app, target, options) {
  const { url } = app;
  app.url = typeof target === "number" ? `http://127.0.0.1:${target}` : target;
  const client = app.client(options);
  app.url = url;
  return client;
}

/** Resolves to the first greeting that a client gets. */
export async function greeting(app, target = app.port, options = {}) {
  const client = clientAt(app, target, options);
  await app.until(() => client.seen.hello.length > 0);
  client.disconnect();
  return client.seen.hello[0];
}

/** Waits until this many processes serve as workers. One that starts slowly may count as a stock server before that. */
export function linked(app, count = 1) {
  return app.until(() => app.output.split("the application serves pid").length > count && app.output.includes("found socket.io"));
}
