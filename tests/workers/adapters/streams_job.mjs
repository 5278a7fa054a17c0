// A job that adds the same entries to the Streams adapter's stream as @socket.io/redis-streams-emitter does.

import { MessageType } from "socket.io-adapter";
import { PacketType } from "socket.io-parser";

/** @param {import("redis").RedisClientType} redis @param {string[]} rooms */
export function streamsJob(redis, rooms = []) {
  const opts = { rooms, except: [], flags: {} };
  /** @param {number} type @param {object} fields */
  const add = (type, fields) =>
    redis.xAdd("socket.io", "*", { uid: "emitter", nsp: "/", type: String(type), data: JSON.stringify({ opts, ...fields }) });
  /** @param {string} room */
  const to = (room) => streamsJob(redis, [...rooms, room]);
  return {
    to,
    in: to,
    emit: (...data) => add(MessageType.BROADCAST, { packet: { type: PacketType.EVENT, nsp: "/", data } }),
    socketsJoin: (room) => add(MessageType.SOCKETS_JOIN, { rooms: [room] }),
    disconnectSockets: () => add(MessageType.DISCONNECT_SOCKETS, { close: false }),
  };
}
