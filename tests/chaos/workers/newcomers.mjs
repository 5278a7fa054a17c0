// New clients that arrive one after the other, to count how many of them a broken worker receives.

import { io } from "socket.io-client";
import { pause, until } from "../../support/wait.mjs";
import { WAIT_MS } from "./setup.mjs";

const COUNT = 36;
const INTERVAL_MS = 200;

/**
 * Connects the clients to the nodes in turn, and disconnects them when the last one has its reply. That takes over 7 s.
 * @param {{url: string}[]} nodes
 * @returns {Promise<{total: number, refused: number}>}
 */
export async function sendNewcomers(nodes) {
  const sockets = [];
  let refused = 0;
  for (let index = 0; index < COUNT; index += 1) {
    const socket = io(nodes[index % nodes.length].url, { forceNew: true, auth: { user: `new${index}_` } });
    sockets.push(socket);
    await Promise.all([until(() => socket.connected || !socket.active, WAIT_MS, () => "the reply to a new client"), pause(INTERVAL_MS)]);
    if (!socket.active) refused += 1;
  }
  for (const socket of sockets) socket.disconnect();
  return { total: COUNT, refused };
}
