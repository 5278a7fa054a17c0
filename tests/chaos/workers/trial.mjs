// Runs a plan under traffic in both directions, and returns the record for the checker.

import { pause, until } from "../../support/wait.mjs";
import { isInFlight } from "./check.mjs";
import { Client } from "./client.mjs";
import { now } from "./clock.mjs";
import { savedEdits } from "./documents.mjs";
import { InstanceFleet } from "./instances.mjs";
import { sendNewcomers } from "./newcomers.mjs";
import { Presence } from "./presence.mjs";
import { SeparateFleet } from "./separate.mjs";
import { WAIT_MS, namespaceOf } from "./setup.mjs";
import { shuffler } from "./steps.mjs";

const LAG_PROBE_MS = 20;
/** How long the last events may take to arrive before they count as lost. */
const DRAIN_MS = 15_000;
/** On a slow network this many clients send in every tick, so that some request is on its way at each close. */
const BUSY_CLIENTS = 10;

export class Trial {
  #options;
  #record;
  #fleet;
  #shuffle;
  #presence;
  #clients = [];
  #published = [];
  #publishes = 0;
  #turn = 0;
  #sending = true;

  constructor(options) {
    const { resume, recovery, routeBy, inFlight } = (this.#options = options);
    const setup = { resume, recovery, routed: Boolean(routeBy), inFlight };
    const lists = { steps: [], faults: [], additions: [], newcomers: [], lags: [], failures: [] };
    this.#record = { ...setup, start: now(), startedOn: Date.now(), ...lists };
    this.#fleet = new (options.separate ? SeparateFleet : InstanceFleet)(options, this.#record);
    this.#shuffle = shuffler(`targets ${options.seed}`);
    this.#presence = options.presence && new Presence(options);
  }

  get fleet() {
    return this.#fleet;
  }

  /** @returns {import("./setup.mjs").Setup} */
  get setup() {
    return this.#options;
  }

  get #onlineClients() {
    return this.#clients.filter(({ network }) => !network.isDown);
  }

  get inFlight() {
    return this.#record.inFlight;
  }

  oneOf(list) {
    return this.#shuffle(list)[0];
  }

  /** The running nodes in turn, as a load balancer chooses them. */
  nextNode() {
    return this.#fleet.nodes[this.#turn++ % this.#fleet.nodes.length] ?? this.#fleet.spare;
  }

  /** A quarter of the clients, of those whose network works. */
  someClients() {
    return this.#shuffle(this.#onlineClients).slice(0, Math.ceil(this.#clients.length / 4));
  }

  fail(kind, error) {
    this.#record.failures.push({ kind, at: now(), text: error.message });
  }

  /** Waits until each client whose network works has had an ack for a new request. */
  async served() {
    const since = now();
    const waiting = () => this.#onlineClients.filter((client) => !client.isServedSince(since));
    await until(() => waiting().length === 0, WAIT_MS, () => `acks to ${waiting().length} clients: ${waiting().slice(0, 5).join(", ")}`);
  }

  /** Sends new clients to the nodes, and records how many were refused. */
  async countRefusals() {
    const [at, { nodes, workers }] = [now(), this.#fleet];
    this.#record.newcomers.push({ at, nodes: nodes.length, workers: workers.length, ...(await sendNewcomers(nodes)) });
  }

  async settle() {
    await this.#fleet.settled();
    await this.served();
  }

  async run(version, plan) {
    try {
      await this.#step({ name: "start", run: () => this.#start(version) });
      for (const step of plan) await this.#step(step);
      this.#sending = false;
      for (const worker of this.#fleet.workers) await worker.command({ command: "quiet" });
      const deadline = now() + DRAIN_MS;
      do await pause(1000);
      while (isInFlight(this.snapshot()) && now() < deadline);
      if (this.#options.presence === "last") await this.#presence.compare(this.#clients);
      if (this.#record.routed) await this.#collectDocuments();
    } catch (error) {
      this.fail("stuck", error);
    }
    return this.snapshot();
  }

  async #collectDocuments() {
    const { dir, groups } = this.#options;
    const savedAt = now();
    for (const worker of this.#fleet.workers) await worker.command({ command: "save" });
    this.#record.documents = { savedAt, edits: Array.from({ length: groups }, (_, key) => savedEdits(dir, key)) };
  }

  /** Removes the journal from the record, and returns it. */
  async takeJournal() {
    return [...(await this.#fleet.processes.takeJournals()), ...this.#published.splice(0)];
  }

  /** The record so far. Except for `journal` and `clients`, its lists are the trial's own, and not copies. */
  snapshot() {
    const journal = [...this.#fleet.processes.journals(), ...this.#published];
    return { ...this.#record, end: now(), journal, presence: this.#presence?.record, clients: this.#clients.flatMap(({ records }) => records) };
  }

  async #step({ name, double, run }) {
    const { steps, start } = this.#record;
    console.log(`${((now() - start) / 1000).toFixed(1).padStart(6)} s  step ${steps.length}: ${name}`);
    steps.push({ name, double, from: now() });
    const isStart = steps.length === 1;
    const changeVisitors = () => this.#presence?.changeVisitors(() => this.nextNode());
    await (isStart ? run(this).then(changeVisitors) : Promise.all([run(this), changeVisitors()]));
    await this.settle();
    if (isStart || this.#options.presence === "each") await this.#presence?.compare(this.#clients);
    await pause(1000);
    for (const [why, count] of Object.entries(await this.#fleet.refusedRecoveries())) console.log(`            ${count} not recovered: ${why}`);
  }

  async #start(version) {
    const { clients, groups, roundTrip } = this.#options;
    await this.#fleet.start(version);
    await this.#fleet.settled();
    const nextNode = () => this.nextNode();
    for (let index = 0; index < clients; index += 1) {
      const client = new Client(index, this.#options, nextNode);
      client.open();
      this.#clients.push(client);
      if (index % 20 === 19) await pause(this.#options.tick);
    }
    this.#everyTick((tick) => {
      for (const [index, client] of this.#clients.entries()) {
        const hasTurn = index % groups === tick % groups;
        if (hasTurn || (roundTrip > 0 && index < BUSY_CLIENTS)) client.request();
        // Two requests in a row, so that their order is at stake.
        if (hasTurn) client.request();
      }
    });
    for (const kind of ["room", "chat"]) this.#everyTick((tick) => this.#publish(nextNode(), kind, tick));
    this.#recordLags();
  }

  async #everyTick(send) {
    for (let tick = 0; this.#sending; tick += 1) await Promise.all([send(tick), pause(this.#options.tick)]);
  }

  /** Records when this process runs late. Its clients are then slower than their networks. */
  async #recordLags() {
    while (this.#sending) {
      const from = now() + LAG_PROBE_MS;
      await pause(LAG_PROBE_MS);
      if (now() > from + LAG_PROBE_MS) this.#record.lags.push({ from, to: now() });
    }
  }

  async #publish(node, kind, tick) {
    const group = tick % this.#options.groups;
    const [source, to, n] = [node.name, `${kind}:${group}`, this.#publishes++];
    const entry = { type: "emit", source, to, n, at: now(), api: true, unconfirmed: true };
    this.#published.push(entry);
    const body = JSON.stringify({ namespace: namespaceOf(this.#options, group), room: to, event: "event", args: [source, n] });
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
