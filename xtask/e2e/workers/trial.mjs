// Runs a plan under traffic in both directions, and returns the record for the checker.

import { pause, until } from "../lib/wait.mjs";
import { isInFlight } from "./check.mjs";
import { Client } from "./client.mjs";
import { now } from "./clock.mjs";
import { Fleet, WAIT_MS } from "./fleet.mjs";
import { shuffler } from "./steps.mjs";

const TICK_MS = 100;
/** How long the last events may take to arrive before they count as lost. */
const DRAIN_MS = 15_000;

export class Trial {
  #options;
  #record;
  #fleet;
  #shuffle;
  #clients = [];
  #published = [];
  #sending = true;

  constructor(options) {
    const { recovery, inFlight } = (this.#options = options);
    this.#record = { recovery, inFlight, start: now(), startedOn: Date.now(), steps: [], faults: [], failures: [] };
    this.#fleet = new Fleet(options, this.#record);
    this.#shuffle = shuffler(`targets ${options.seed}`);
  }

  get fleet() {
    return this.#fleet;
  }

  get inFlight() {
    return this.#record.inFlight;
  }

  oneOf(list) {
    return this.#shuffle(list)[0];
  }

  /** A quarter of the clients. */
  someClients() {
    return this.#shuffle(this.#clients).slice(0, Math.ceil(this.#clients.length / 4));
  }

  fail(kind, error) {
    this.#record.failures.push({ kind, at: now(), text: error.message });
  }

  /** Waits until each client has had an ack for a new request. */
  async served() {
    const since = now();
    const waiting = () => this.#clients.filter((client) => !client.isServedSince(since));
    await until(() => waiting().length === 0, WAIT_MS, () => `acks to ${waiting().length} clients: ${waiting().slice(0, 5).join(", ")}`);
  }

  async settle() {
    await this.#fleet.settled();
    await this.served();
  }

  async run(version, plan) {
    try {
      await this.#step({ name: "start", mixed: plan[0]?.mixed, run: () => this.#start(version) });
      for (const step of plan) await this.#step(step);
      this.#sending = false;
      for (const worker of this.#fleet.workers) await this.#fleet.command(worker, { command: "quiet" });
      const deadline = now() + DRAIN_MS;
      do await pause(1000);
      while (isInFlight(this.#snapshot()) && now() < deadline);
    } catch (error) {
      this.fail("stuck", error);
    }
    return this.#snapshot();
  }

  #snapshot() {
    const journal = [...this.#fleet.journals(), ...this.#published];
    return { ...this.#record, end: now(), journal, clients: this.#clients.map(({ record }) => record) };
  }

  async #step({ name, double, mixed, run }) {
    const { steps, start } = this.#record;
    console.log(`${((now() - start) / 1000).toFixed(1).padStart(6)} s  step ${steps.length}: ${name}`);
    steps.push({ name, double, mixed, from: now() });
    await run(this);
    await this.settle();
    await pause(1000);
    for (const [why, count] of Object.entries(await this.#fleet.refusedRecoveries())) console.log(`            ${count} not recovered: ${why}`);
  }

  async #start(version) {
    const { clients, groups } = this.#options;
    await this.#fleet.start(version);
    await this.#fleet.settled();
    let turn = 0;
    const nextNode = () => this.#fleet.nodes[turn++ % this.#fleet.nodes.length] ?? this.#fleet.spare;
    for (let index = 0; index < clients; index += 1) {
      const client = new Client(index, groups, nextNode);
      client.open();
      this.#clients.push(client);
      if (index % 20 === 19) await pause(TICK_MS);
    }
    this.#everyTick((tick) => {
      // Two requests in a row, so that their order is at stake.
      for (const client of this.#clients.filter((_, index) => index % groups === tick % groups)) {
        client.request();
        client.request();
      }
    });
    for (const kind of ["room", "chat"]) this.#everyTick((tick) => this.#publish(nextNode(), kind, tick));
  }

  async #everyTick(send) {
    for (let tick = 0; this.#sending; tick += 1) await Promise.all([send(tick), pause(TICK_MS)]);
  }

  async #publish(node, kind, tick) {
    const [source, to, n] = [node.name, `${kind}:${tick % this.#options.groups}`, this.#published.length];
    const entry = { type: "emit", source, to, n, at: now(), api: true, unconfirmed: true };
    this.#published.push(entry);
    const body = JSON.stringify({ room: to, event: "event", args: [source, n] });
    const request = { method: "POST", headers: { "content-type": "application/json" }, body, signal: AbortSignal.timeout(2000) };
    try {
      const response = await fetch(`${node.admin}/api/publish`, request);
      await response.arrayBuffer();
      entry.unconfirmed = !response.ok;
    } catch {
      // The node has failed. The event stays unconfirmed, so clients may receive it or not.
    }
  }
}
