// Workers and clients for the tests of users and presence.

import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import * as harness from "./harness.mjs";

export const SETTINGS = `
workers.offline_after = "3s"
cluster.presence_ghost = "1s"
`;

/** A token is the user's name, with any suffix after a dot. */
const userOfToken = ({ handshake }) => handshake.auth.token?.split(".")[0];

/**
 * Starts a worker whose middleware names the user that `userOf` returns, unless that is undefined. Its sockets join
 * `office`. With `statuses`, it appends its `online` and `offline` events to that array.
 */
export async function startOffice(nodes, { userOf = userOfToken, statuses, ...options } = {}) {
  let open;
  const ready = new Promise((resolve) => (open = resolve));
  const worker = await harness.startWorker(nodes, undefined, {
    url: nodes.map(({ admin }) => admin),
    ready,
    ...options,
  });
  const { io, starling } = worker;
  io.use(async (socket, next) => {
    try {
      const user = await userOf(socket);
      if (user !== undefined) starling.identify(socket, user, { name: user?.toUpperCase() });
      next();
    } catch (error) {
      next(error);
    }
  });
  io.on("connection", (socket) => {
    if (!socket.recovered) socket.join("office");
    socket.on("identify", (user, reply) => reply(starling.identify(socket, user)));
  });
  for (const status of statuses ? ["online", "offline"] : [])
    starling.on(status, ({ user }) => void statuses.push(`${user} ${status}`));
  open();
  await harness.readyOnAllNodes(worker);
  return worker;
}

export const signIn = (node, token, options) => harness.connect(node, { auth: { token }, ...options });

export const dataDirectory = ({ flags }) => flags[flags.indexOf("--data-dir") + 1];

/**
 * Waits until all nodes have stored a record of the client's session with this room. A node writes it after the client
 * has connected, and a test returns sooner than a real client.
 */
export async function recorded(nodes, { id }, room) {
  const record = new RegExp(`"socket":"${id}"[ -~]*?"name":"${room}"`);
  for (const folder of nodes.map((node) => join(dataDirectory(node), "history", "segments"))) {
    const hasRecord = (name) => name.endsWith(".bodies") && record.test(readFileSync(join(folder, name), "latin1"));
    await harness.eventually(() => readdirSync(folder).some(hasRecord));
  }
}

/** Starts a new client that has the private id and the offset of `original`, without waiting for its connect. */
export function requestSession(original, node, token, options) {
  const client = harness.client(node, { auth: { token }, autoConnect: false, ...options });
  return Object.assign(client, { _pid: original._pid, _lastOffset: original._lastOffset }).connect();
}

/** The users of a room as `"ann 2, bob 1"`, each with the number of its sockets. */
export async function usersOf(source, room = "office") {
  const { users } = await source.presence(room);
  return users.map(({ user, sockets }) => `${user} ${sockets}`).join(", ");
}
