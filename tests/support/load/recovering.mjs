// The traffic of the trials that deploy a service with recovery, whose users must notice nothing but reconnects.

import { check } from "../report.mjs";
import { Load, LOBBY } from "./load.mjs";

/** The room that the `workers.history` of the Kubernetes guide stores. */
export const STORED_ROOM = "chat:lobby";
const ROOMS = [LOBBY, STORED_ROOM];
const PER_SECOND = { requestsPerUser: 1, pagesPerUser: 0.4, broadcasts: 10 };

/**
 * Calls `operate` while the service has users, checks what they have received, and returns the closed load.
 * @param {{ url: string, users: number, logs: string }} service @param {(load: Load) => Promise<unknown>} operate
 */
export async function underLoad({ url, users, logs }, operate) {
  const load = new Load({ recovers: true });
  try {
    await load.connect(url, users, () => ({ rooms: ROOMS }));
    await load.served();
    load.inTurn(1000 / (PER_SECOND.requestsPerUser * users), (user) => user.request());
    load.every(1000 / (PER_SECOND.pagesPerUser * users), () => load.get(url));
    load.every(1000 / PER_SECOND.broadcasts, (turn) => load.post(url, ROOMS[turn % ROOMS.length]));
    await operate(load);
    load.quiet();
    await load.served();
    await load.report("the users", logs);
    check(load.reconnects > 0, "clients had to reconnect");
    return load;
  } finally {
    load.close();
  }
}
