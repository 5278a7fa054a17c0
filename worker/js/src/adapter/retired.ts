// Takes an adapter out of service when its namespace has got another one.

import type { Adapter } from "socket.io-adapter";
import { isStreamsAdapter, stopDelivery } from "../hosts/socket_io.js";
import { forwardTo } from "../successor.js";
import { endDiversion } from "./base.js";

/** The methods that the application, or a stored `io.to(room)`, may still call on a replaced adapter. */
const FORWARDED = `addAll del delAll broadcast broadcastWithAck sockets socketRooms fetchSockets addSockets delSockets
  disconnectSockets serverSideEmit serverCount allRooms`.split(/\s+/);

export function retire(adapter: Adapter, successor: Adapter): void {
  endDiversion(adapter);
  // It may stay subscribed, and must not deliver to the members of its rooms.
  stopDelivery(adapter);
  forwardTo(successor, adapter, FORWARDED);
}

/**
 * The Streams adapter ends the process with an unhandled rejection if it is closed before Redis has confirmed its
 * subscription, and it has no event for that. It therefore closes with its namespace, as on a stock server.
 */
export function closeReplaced(adapter: Adapter, successor: Adapter): void {
  if (isStreamsAdapter(adapter)) successor.close = () => adapter.close();
  else void adapter.close();
}
