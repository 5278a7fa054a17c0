// Runs a namespace's middleware for a connection that a node would like to move here, while another worker has it.
//
// Invariant: the socket of a trial is in no table, and nothing that it sends leaves the process.

import { randomUUID } from "node:crypto";
import type { Socket } from "socket.io";
import { Adapter } from "socket.io-adapter";
import { connectionOf } from "../engine/connection.js";
import { namespaceInternals, socketInternals } from "../internals.js";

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

/** `restore` gives the socket its saved state, and throws if it cannot. */
export function runTrial(socket: Socket, restore: () => void): void {
  const [connection, internals, namespace] = [connectionOf(socket), socketInternals(socket), socket.nsp];
  internals.adapter = new TrialAdapter(namespace);
  const conclude = (accepted: boolean) => {
    if (accepted) {
      // Middleware may have registered the socket somewhere, with a listener that undoes it.
      internals.emitReserved("disconnecting", "server shutting down");
      internals.emitReserved("disconnect", "server shutting down");
    } else {
      // This removes a dynamic namespace that is empty, as after any refusal.
      namespaceInternals(namespace)._remove({ id: randomUUID() });
    }
    connection.concludeTrial(namespace.name, accepted);
  };
  try {
    restore();
  } catch {
    return conclude(false);
  }
  namespaceInternals(namespace).run(socket, (error) => process.nextTick(conclude, !error));
}
