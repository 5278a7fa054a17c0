// The ways to stop an application, as visits.

import { call, client, limited, recorded, request } from "./visitors.mjs";
import { TRANSPORTS } from "./visits.mjs";

/** @typedef {import("./sites.mjs").Site} Site */

/** Stops the application while it has a client. @param {(site: Site, socket: import("socket.io-client").Socket) => Promise<object>} stop */
const withClient = (stop) => async (site) => {
  const socket = await client(site, { client: { ...TRANSPORTS.websocket, auth: { name: "ada" } } });
  await call(socket, "join", "room");
  return { ...(await stop(site, socket)), reason: await limited(socket.ended), events: socket.events, journal: site.journal() };
};

/** @param {Site} site */
const servesAgain = async (site) => ({ page: (await request(site, "/page")).status, echo: await call(await client(site), "echo", 1) });

/** @param {NodeJS.Signals} name @param {{group?: boolean}} [options] */
const signal = (name, options) => withClient(async (site) => {
  site.signal(name, options);
  return { exit: await limited(site.exited) };
});

/** @param {string[]} words */
const deploy = (...words) => withClient((site) => site.deploy(...words).then(() => servesAgain(site)));

export const STOPS = {
  SIGTERM: signal("SIGTERM"),
  "Ctrl-C": signal("SIGINT", { group: true }),
  restart: deploy("restart"),
  reload: deploy("reload"),
  "reload --stop-first": deploy("reload", "--stop-first"),
};

/** The application ends by itself at the event `end`. */
export const ownEnd = withClient(async (site, socket) => {
  await site.established();
  socket.emit("end");
  await site.replaced();
  return servesAgain(site);
});

/** The application closes its clients at the event `end`, and keeps running. */
export const ownClose = withClient(async (site, socket) => {
  socket.emit("end");
  await recorded(site, "disconnect of ada");
  return servesAgain(site);
});
