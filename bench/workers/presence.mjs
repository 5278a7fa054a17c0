// The queries of the presence benchmark, in an application process. Each result is checked, and each time is a median.

import assert from "node:assert/strict";

export const ROOM = "everyone";
const PAGE = 100;
/** Each query is repeated for this long, and at least `CALLS_MIN` times. */
const RUN_MS = 3000;
const CALLS_MIN = 11;

/** What an application needs to know its users, with only `fetchSockets()`. */
function stockQueries(io) {
  const fetchUsers = async () => {
    const sockets = await io.in(ROOM).fetchSockets();
    return { sockets: sockets.length, users: new Map(sockets.map(({ data }) => [data.user, data])) };
  };
  return {
    count: () => fetchUsers().then(({ sockets, users }) => ({ sockets, users: users.size, complete: true })),
    page: () => fetchUsers().then(({ users }) => [...users.keys()].sort().slice(0, PAGE)),
  };
}

function starlingQueries(starling) {
  return {
    count: () => starling.count(ROOM),
    page: () => starling.presence(ROOM, { limit: PAGE }).then(({ users }) => users.map(({ user }) => user)),
  };
}

async function medianMs(query, expected) {
  const [times, end] = [[], performance.now() + RUN_MS];
  while (times.length < CALLS_MIN || performance.now() < end) {
    const start = performance.now();
    const result = await query();
    times.push(performance.now() - start);
    assert.deepEqual(result, expected);
  }
  return times.sort((a, b) => a - b)[times.length >> 1];
}

/** Times the queries in a room of `size` sockets, each of another user. */
export async function timeQueries(io, starling, size) {
  const { count, page } = starling ? starlingQueries(starling) : stockQueries(io);
  const [sockets, all] = [[...io.sockets.sockets.values()], { sockets: size, users: size, complete: true }];
  let turn = 0;
  const countAfterJoin = () => {
    const socket = sockets[turn++ % sockets.length];
    socket.leave(ROOM);
    socket.join(ROOM);
    return count();
  };
  const first = Array.from({ length: size }, (_, client) => `user-${client}`).sort().slice(0, PAGE);
  return { count: await medianMs(count, all), changed: await medianMs(countAfterJoin, all), page: await medianMs(page, first) };
}
