// Clients that come and go. Each is a new user with a room of its own, so whatever a process keeps of it adds up.

import { pause, until } from "../support/wait.mjs";
import { Client } from "../chaos/workers/client.mjs";
import { now } from "../chaos/workers/clock.mjs";
import { WAIT_MS } from "../chaos/workers/setup.mjs";
import { shuffler } from "../chaos/workers/steps.mjs";

const ARRIVAL_MS = 1000;
const STAYS_S = [0, 1, 2, 5, 10, 30];

export class Visitors {
  #trial;
  #ledger;
  #shuffle;
  #timer;
  #count = 0;
  #visits = new Set();

  constructor(trial, ledger) {
    [this.#trial, this.#ledger] = [trial, ledger];
    this.#shuffle = shuffler(`visitors ${trial.setup.seed}`);
  }

  get count() {
    return this.#count;
  }

  start() {
    this.#timer = setInterval(() => {
      const visit = this.#visit(this.#trial.setup.clients + this.#count++).then(() => this.#visits.delete(visit));
      this.#visits.add(visit);
    }, ARRIVAL_MS);
  }

  /** Resolves when the last visitor has left. */
  async stop() {
    clearInterval(this.#timer);
    await Promise.all(this.#visits);
  }

  async #visit(index) {
    const [[seconds], arrival] = [this.#shuffle(STAYS_S), now()];
    const client = new Client(index, this.#trial.setup, () => this.#trial.nextNode());
    this.#ledger.addVisitor(client.record);
    client.open();
    const requests = setInterval(() => client.request(), 1000);
    await pause(seconds * 1000);
    await until(() => client.isServedSince(arrival), WAIT_MS, () => `an ack to ${client}`).catch((error) => this.#trial.fail("stuck", error));
    clearInterval(requests);
    // Every third one loses its network, so that its session waits for a recovery until it expires.
    if (index % 3 === 0) client.network.cut();
    client.close();
    client.record.leftAt = now();
  }
}
