// Callers with their own addresses and connections, and the same application with and without Starling.

import { once } from "node:events";
import http from "node:http";
import { connect } from "node:net";
import { text } from "node:stream/consumers";
import { WebSocket } from "ws";
import { starling } from "../../support/cluster.mjs";
import { Application } from "./harness.mjs";

export const POLLING = "/socket.io/?EIO=4&transport=polling";

/**
 * Starts `command` after the words of Starling, or without any as a stock server. `PORT` in it stands for the port.
 * @param {import("node:test").TestContext} test @param {string[]} words @param {string} command
 * @param {Record<string, string>} files @param {Record<string, string>} [variables]
 */
export async function launch(test, words, command, files, variables) {
  const app = await Application.create();
  test.after(() => {
    // Only Starling ends the children of a process that is killed.
    if (words.length === 0) for (const pid of app.processes()) process.kill(pid, "SIGKILL");
    return app.kill();
  });
  for (const [name, source] of Object.entries(files)) app.write(name, source);
  const prefix = words.length > 0 ? [starling(), ...words, "--"] : [];
  app.spawn([...prefix, ...command.replace("PORT", app.port).split(" ")], { PORT: app.port, ...variables });
  await (words.length > 0 ? app.serving() : app.until(() => app.page().catch(() => false)));
  return app;
}

/** A function that sends requests on one connection from this address. @param {Application} app @param {string} localAddress */
export function caller(app, localAddress) {
  const agent = new http.Agent({ keepAlive: true, maxSockets: 1, localAddress });
  /** @param {string} target @param {http.RequestOptions} [options] */
  return async (target, options) => {
    const [response] = await once(http.request(app.url + target, { agent, ...options }).end(), "response").catch(() => []);
    if (!response) return { status: "closed" };
    const { statusCode: status, headers } = response;
    return { status, headers, body: await text(response) };
  };
}

/**
 * Sends these lines as a request that closes its connection. Resolves to the status and the JSON in the response, with
 * 1 in place of the caller's port and 2 in place of the server's.
 * @param {Application} app @param {string} localAddress @param {string[]} lines
 */
export async function rawRequest(app, localAddress, lines) {
  const socket = connect({ host: "127.0.0.1", port: app.port, localAddress });
  await once(socket, "connect");
  const ports = { [socket.localPort]: "1", [app.port]: "2" };
  socket.write(`${lines.join("\r\n")}\r\n\r\n`);
  const response = (await text(socket)).replace(/\d{4,}/g, (number) => ports[number] ?? number);
  return { status: [...response.matchAll(/^HTTP\S+ (\d+)/gm)].at(-1)?.[1], seen: response.match(/\{".*\}/)?.[0] };
}

/** The status of a WebSocket handshake, and whether it is compressed. @param {Application} app @param {object} [options] */
export function upgrade(app, options) {
  const socket = new WebSocket(app.url + POLLING.replace("polling", "websocket"), options);
  return new Promise((resolve) => {
    socket.on("open", () => resolve(`101 ${socket.extensions}`.trim()));
    socket.on("unexpected-response", (_, { statusCode }) => resolve(String(statusCode)));
    socket.on("error", () => resolve("closed"));
  }).finally(() => socket.terminate());
}
