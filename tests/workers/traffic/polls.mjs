// A flood of long polls, each on a session and a connection of its own.

import http from "node:http";
import { flood } from "./service.mjs";

/** @typedef {import("../start/harness.mjs").Application} Application */

const PATH = "/socket.io/?EIO=4&transport=polling";
const HANDSHAKES_AT_ONCE = 50;
/** The longest duration of a flood. No handshake begins after it. */
const FLOOD_MS = 300_000;

/** @param {Application} app @param {http.Agent} agent @returns {Promise<string | undefined>} the id, unless the session was refused */
function openSession(app, agent) {
  return new Promise((resolve) => {
    const read = (response) => response.toArray().then((chunks) => chunks.join("").match(/"sid":"(.+?)"/)?.[1], () => undefined);
    http.get(app.url + PATH, { agent }, (response) => resolve(read(response))).on("error", () => resolve(undefined));
  });
}

/**
 * Attempts `count` handshakes from one address. After each wave of them, it opens a poll on each new session and leaves it open.
 * @param {Application} app @param {{ count: number, from: string, sessionsPerWave: number }} options
 */
export async function floodOfPolls(app, { count, from, sessionsPerWave }) {
  const [agent, end] = [new http.Agent({ localAddress: from, keepAlive: true }), Date.now() + FLOOD_MS];
  for (let left = count; left > 0 && Date.now() < end; left -= sessionsPerWave) {
    const ids = [];
    for (let inWave = Math.min(left, sessionsPerWave); inWave > 0 && Date.now() < end; inWave -= HANDSHAKES_AT_ONCE) {
      const batch = Array.from({ length: Math.min(inWave, HANDSHAKES_AT_ONCE) }, () => openSession(app, agent));
      ids.push(...(await Promise.all(batch)).filter(Boolean));
    }
    const request = () => `GET ${PATH}&sid=${ids.pop()} HTTP/1.1\r\nHost: site\r\n\r\n`;
    await flood(app, { count: ids.length, from, request, awaitsResponse: false });
  }
  agent.destroy();
}
