// Runs a namespace's middleware without admitting the client: for a connection that a node would like to move here, or
// to find the user of a client that would like to recover a session.
//
// Invariant: the socket of a trial is in no table, and nothing that it sends leaves the process.

import { randomUUID } from "node:crypto";
import type { Socket } from "socket.io";
import { Adapter } from "socket.io-adapter";
import { emitEnd, removeSocket, runMiddleware, setAdapter } from "../hosts/socket_io.js";
import { rethrow } from "../link/link.js";

/** Keeps the socket's rooms. The base class's other operations look for sockets in the namespace. */
class TrialAdapter extends Adapter {
  override broadcast(): void {}

  override broadcastWithAck(): void {}

  override addSockets(): void {}

  override delSockets(): void {}

  override disconnectSockets(): void {}

  override fetchSockets(options: Parameters<Adapter["fetchSockets"]>[0]): Promise<unknown[]> {
    return this.nsp.adapter.fetchSockets(options);
  }
}

/** `restore` gives the socket its saved state, and throws if it cannot. `reply` receives the verdict. */
export function runTrial(socket: Socket, reply: (accepted: boolean) => void, restore?: () => void): void {
  setAdapter(socket, new TrialAdapter(socket.nsp));
  const conclude = (accepted: boolean) => {
    reply(accepted);
    if (accepted) {
      // Middleware may have registered the socket somewhere, with a listener that undoes it.
      emitEnd(socket, "disconnecting", "server shutting down");
      emitEnd(socket, "disconnect", "server shutting down");
    } else {
      // This removes a dynamic namespace that is empty, as after any refusal.
      removeSocket(socket.nsp, randomUUID());
    }
  };
  try {
    restore?.();
  } catch {
    return conclude(false);
  }
  try {
    runMiddleware(socket, (error) => process.nextTick(conclude, !error));
  } catch (error) {
    conclude(false);
    rethrow(error);
  }
}
