// Three instances with several Node.js processes each broadcast as fast as they can, over QUIC and over TCP links.
// Meanwhile a client's polls are forwarded between two nodes, and it sends and receives the events of a history room.

import { randomUUID } from "node:crypto";
import { HANDSHAKE, Service, WAIT_MS } from "../../tests/support/service/service.mjs";
import { pause, until } from "../../tests/support/wait.mjs";
import { median } from "../statistics.mjs";
import { ALL, APPLICATIONS, SYSTEMS } from "./side.mjs";

const [INSTANCES, IN_FLIGHT, SLICE_MS, PROBE_GAP_MS] = [3, 8, 3000, 50];
const STORED = "stored";

/**
 * Opens a polling session at one instance, and continues it at another. Returns the function that sends a stored event,
 * and resolves when that has come back. @param {string} home @param {string} other
 */
async function forwardedSession(home, other) {
  const { sid } = JSON.parse((await (await fetch(home + HANDSHAKE)).text()).slice(1));
  const call = async (/** @type {string} */ body) => {
    const response = await fetch(`${other}${HANDSHAKE}&sid=${sid}`, body ? { method: "POST", body } : {});
    if (!response.ok) throw new Error(`a forwarded request has failed: ${await response.text()}`);
    return response.text();
  };
  const exchange = async (/** @type {string} */ packet, /** @type {string} */ expected) => {
    await call(packet);
    for (let received = ""; !received.includes(expected); ) received = await call("");
  };
  await exchange(`40{"rooms":["${STORED}"]}`, "welcome");
  return (id = randomUUID()) => exchange(`421${JSON.stringify(["request", STORED, "probe", id])}`, id);
}

/** Starts a cluster, and returns the function that saturates it once. @param {Service} service @param {number} workers @param {number} bytes */
async function prepare(service, workers, bytes) {
  const senders = [];
  let delivered = 0;
  for (let count = 0; count < INSTANCES; count++) await service.add();
  await service.instances[0].status((status) => status.workers.workers.filter(({ links }) => links === INSTANCES).length === INSTANCES * workers);
  for (const instance of service.instances) {
    for (let count = 0; count < workers; count++) senders.push(await instance.connect({ auth: { rooms: [] } }));
    (await instance.connect({ auth: { rooms: [ALL] } })).on("event", () => delivered++);
  }
  return async () => {
    const probe = await forwardedSession(service.instances[0].url, service.instances[1].url);
    const [began, before, probes] = [performance.now(), delivered, []];
    let sent = 0;
    const repeat = async (/** @type {() => Promise<unknown>} */ step) => {
      while (performance.now() < began + SLICE_MS) await step();
    };
    const flood = (/** @type {import("socket.io-client").Socket} */ socket) => repeat(() => socket.emitWithAck("padded", ALL, "bench", sent++, bytes));
    const timeProbe = async (start = performance.now()) => {
      await probe();
      probes.push(performance.now() - start);
      await pause(PROBE_GAP_MS);
    };
    const probing = repeat(timeProbe);
    await Promise.all(senders.flatMap((socket) => Array.from({ length: IN_FLIGHT }, () => flood(socket))));
    await until(() => delivered - before === INSTANCES * sent, WAIT_MS, () => `${INSTANCES * sent} deliveries, but got ${delivered - before}`);
    const rate = (1000 * sent) / (performance.now() - began);
    await probing;
    return { rate, probes };
  };
}

/** @param {{ workers: number, rounds: number, bytes: number }} options */
export async function saturate({ workers, rounds, bytes }) {
  const sides = [];
  for (const system of ["QUIC", "TCP"]) {
    const env = { ...SYSTEMS[system].env, STARLING_WORKERS__HISTORY: STORED };
    const service = new Service({ command: APPLICATIONS.node, flags: ["--workers", String(workers)], env });
    const slice = await prepare(service, workers, bytes);
    await slice();
    sides.push({ system, service, slice, results: [] });
  }
  for (let round = 0; round < rounds; round++) for (const { slice, results } of sides) results.push(await slice());
  console.log(`\n| Links of ${INSTANCES} × ${workers} processes | Events a second | Stored event by forwarded polls: median, ms | Longest, ms |\n|---|---|---|---|`);
  for (const { system, service, results } of sides) {
    if (/link over QUIC has ended/.test(service.output)) throw new Error(`a link has failed:\n${service.output}`);
    const probes = results.flatMap((result) => result.probes);
    console.log(`| ${system} | ${[median(results.map(({ rate }) => rate)), median(probes), Math.max(...probes)].map(Math.round).join(" | ")} |`);
    await service.close();
  }
}
