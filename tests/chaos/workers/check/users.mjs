// Checks that no user gets the session, `data` or rooms of another. `deliveries.mjs` finds another user's events.

import { indexBy } from "./record.mjs";

/** Each record's admissions by socket id. */
const admissionsById = new WeakMap();

export function* users(record, client) {
  if (!admissionsById.has(record)) admissionsById.set(record, indexBy(record.entries("connection"), ({ id }) => id));
  const { name, group } = client;
  const violation = (about, at, text) => ({ kind: "other-user", about, at, text });
  for (const { source, id, at, user, rooms = [] } of record.admissionsOf(name)) {
    const [first] = admissionsById.get(record)(id);
    if (first.client !== name) yield violation("session", at, `${source} restored the session of ${first.client}`);
    if (user && user !== name) yield violation("data", at, `${source} restored the data of ${user}`);
    const foreign = rooms.filter((room) => ![id, `room:${group}`, `chat:${group}`, `user:${name}`].includes(room));
    if (foreign.length > 0) yield violation("rooms", at, `${source} restored the rooms ${foreign.join(", ")}`);
  }
  for (const { n, at, user } of client.connections.flatMap(({ sent }) => sent)) {
    if (user && user !== name) yield violation("request", at, `request ${n} was served as ${user}`);
  }
}
