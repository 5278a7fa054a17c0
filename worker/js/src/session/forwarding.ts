// What the calls on a socket do after its connection has moved to another worker.
//
// Code that still refers to the socket, such as a result of `fetchSockets`, acts on its successor. The socket's own
// `disconnect` handlers do not, also after an `await`: they clean up a socket that they take to be gone.

import { AsyncLocalStorage } from "node:async_hooks";
import type { Socket } from "socket.io";
import { setTimeout } from "../timers.js";

/** An `AsyncLocalStorage` slows down every promise before Node.js 24, so it is disabled this long after its last use. */
const CLEAN_UP_MS = 60_000;

const cleaningUp = new AsyncLocalStorage<Socket["conn"]>();
let timer: NodeJS.Timeout | undefined;

/** Runs the `disconnect` handlers of a socket that has moved. */
export function cleanUp(socket: Socket, handlers: () => void): void {
  (timer ??= setTimeout(() => cleaningUp.disable(), CLEAN_UP_MS).unref()).refresh();
  cleaningUp.run(socket.conn, handlers);
}

export function forwardCalls(socket: Socket): void {
  Object.assign(socket, FORWARDED);
}

function successorOf(socket: Socket): ReturnType<Socket["in"]> | undefined {
  return cleaningUp.getStore() === socket.conn ? undefined : socket.nsp.in(socket.id);
}

const FORWARDED: Pick<Socket, "join" | "leave" | "disconnect"> & ThisType<Socket> = {
  join(rooms) {
    successorOf(this)?.socketsJoin(rooms);
  },
  leave(room) {
    successorOf(this)?.socketsLeave(room);
  },
  disconnect(close) {
    successorOf(this)?.disconnectSockets(close);
    return this;
  },
};
