// Sends `count` and `presence` to one node, which collects the result from the others.
//
// Invariants: a query follows the SYNC of every link with an earlier change, or its result is incomplete; it settles
// by its deadline; no link has as many unanswered queries as make a node stop reading it.

import { StarlingError } from "../errors.js";
import type { Cluster } from "../link/cluster.js";
import { failureOf, type Link, nextRequest, rethrow } from "../link/link.js";
import { clearTimeout, performance, setImmediate, setTimeout } from "../timers.js";
import { atMost } from "../wait.js";
import { frames, milliseconds } from "../wire/outbound.js";
import type { Selection } from "./selection.js";
import type { Count, PresencePage } from "./types.js";

const DEADLINE_MS = 1900;
const SYNC_MS = 800;
/** How long the node waits for its peers. It is shorter if one of them is known to be silent. */
const PEERS_MS = { max: 1000, min: 250 };
/** A node that has just fallen silent looks like a slow one, so after this time the next one gets the query too. */
const HEDGE_MS = 300;
const RUNNING_MAX = 48;
/** Per link. This includes the queries that another node has answered, or that have expired. */
const UNANSWERED_MAX = 60;
const NO_NODE = "cannot read the presence: no node is linked";

type Result = Count | PresencePage;
type Reply = { body: object };

interface Query {
  readonly selection: Selection;
  deadline: number;
  readonly result: Promise<Result>;
  settle(outcome: Result | StarlingError): void;
  isSettled: boolean;
  /** Whether a link's changes may be missing from the result. */
  isStale: boolean;
  /** The links that have got the query, each with its failure once it has failed. */
  readonly tried: Map<Link, StarlingError | undefined>;
  hedge?: NodeJS.Timeout;
}

interface LinkState {
  /** `link.changes` at the last SYNC that was sent, and at the last one that the node has confirmed. */
  sent: number;
  confirmed: number;
  lastSync?: Promise<void>;
  unanswered: number;
}

export class Queries {
  readonly #cluster: Cluster;
  readonly #states = new WeakMap<Link, LinkState>();
  /** The queries that have not started, oldest first, by their arguments. Equal calls share one. */
  readonly #waiting = new Map<string, Query>();
  #running = 0;
  #isScheduled = false;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  run(selection: Selection): Promise<Result> {
    const key = JSON.stringify(selection);
    const query = this.#waiting.get(key) ?? this.#create(selection, key);
    this.#waiting.set(key, query);
    this.#schedule();
    // Each caller may change its result.
    return query.result.then((result) => structuredClone(result));
  }

  #create(selection: Selection, key: string): Query {
    let resolve: (result: Result) => void, reject: (error: StarlingError) => void;
    const result = new Promise<Result>((...settlers) => ([resolve, reject] = settlers));
    let timer: NodeJS.Timeout | undefined;
    // A blocked event loop must not use up the time before the query is sent, or hide a reply that has arrived.
    setImmediate(() => {
      if (query.isSettled) return;
      query.deadline = performance.now() + DEADLINE_MS;
      timer = setTimeout(() => setImmediate(() => query.settle(this.#expired(selection))), DEADLINE_MS);
    });
    const settle = (outcome: Result | StarlingError) => {
      if (query.isSettled) return;
      query.isSettled = true;
      clearTimeout(timer);
      clearTimeout(query.hedge);
      if (this.#waiting.get(key) === query) this.#waiting.delete(key);
      else this.#running--;
      this.#schedule();
      if (outcome instanceof StarlingError) reject(outcome);
      else resolve(outcome);
    };
    const deadline = Infinity;
    const query: Query = { selection, deadline, result, settle, isSettled: false, isStale: false, tried: new Map() };
    return query;
  }

  /** Overload must not reject: in a `connection` handler that would end the process. */
  #expired({ limit }: Selection): Result | StarlingError {
    if (!this.#cluster.links.some((link) => link.responsive))
      return new StarlingError("node_unreachable", "cannot read the presence: no node responds");
    return limit === undefined ? { sockets: 0, users: 0, complete: false } : { users: [], complete: false };
  }

  /**
   * Starts the waiting presence queries together at the end of this event-loop iteration. They then share one round
   * trip (SYNC) per node, which confirms that the node has applied this worker's room changes.
   */
  #schedule(): void {
    if (this.#isScheduled || this.#waiting.size === 0) return;
    this.#isScheduled = true;
    setImmediate(this.#startWaiting);
  }

  readonly #startWaiting = (): void => {
    this.#isScheduled = false;
    for (const [key, query] of this.#waiting) {
      if (this.#running === RUNNING_MAX) return;
      this.#waiting.delete(key);
      this.#running++;
      this.#start(query).catch(rethrow);
    }
  };

  async #start(query: Query): Promise<void> {
    const unsynced = this.#cluster.links.filter((link) => this.#stateOf(link).confirmed < link.changes);
    const needed = new Map(unsynced.map((link) => [link, link.changes]));
    if (unsynced.length > 0) {
      const syncs = unsynced.filter((link) => link.responsive).map((link) => this.#sync(link));
      await atMost(Math.min(SYNC_MS, (query.deadline - performance.now()) / 2), Promise.all(syncs));
    }
    query.isStale = this.#cluster.links.some((link) => this.#stateOf(link).confirmed < (needed.get(link) ?? 0));
    this.#sendToNext(query);
  }

  /** Resolves when the node has applied the changes so far, or the link has ended. */
  #sync(link: Link): Promise<void> | undefined {
    const [state, { changes }] = [this.#stateOf(link), link];
    if (state.sent === changes) return state.lastSync;
    state.sent = changes;
    return (state.lastSync = this.#request(link, frames.sync).then(() => {
      state.confirmed = Math.max(state.confirmed, changes);
    }));
  }

  #sendToNext(query: Query): void {
    if (query.isSettled) return;
    clearTimeout(query.hedge);
    const untried = this.#cluster.links.filter((link) => !query.tried.has(link));
    const failures = [...query.tried.values()];
    if (untried.length === 0 && failures.every(Boolean))
      return query.settle(failures[0] ?? new StarlingError("node_unreachable", NO_NODE));
    query.hedge = setTimeout(() => this.#sendToNext(query), HEDGE_MS);
    const [link] = untried
      .filter((each) => this.#stateOf(each).unanswered < UNANSWERED_MAX)
      .sort((one, other) => this.#costOf(one) - this.#costOf(other));
    if (link) this.#send(query, link).catch(rethrow);
  }

  async #send(query: Query, link: Link): Promise<void> {
    const [state, { selection }] = [this.#stateOf(link), query];
    const hasSilentNode = this.#cluster.links.some((each) => !each.responsive);
    const left = query.deadline - performance.now() - PEERS_MS.min;
    const timeout = hasSilentNode ? PEERS_MS.min : Math.max(PEERS_MS.min, Math.min(PEERS_MS.max, left));
    const encode = selection.limit === undefined ? frames.count : frames.list;
    query.tried.set(link, undefined);
    state.unanswered++;
    const fields = { ...selection, timeout_ms: milliseconds(timeout) };
    const reply = (await this.#request(link, (request) => encode(request, fields))) as Result | StarlingError;
    state.unanswered--;
    if (reply instanceof StarlingError) {
      query.tried.set(link, reply);
      this.#sendToNext(query);
    } else {
      query.settle({ ...reply, complete: reply.complete && !query.isStale && !hasSilentNode });
    }
  }

  /** Unlike `link.request`, it waits for a silent node, which still has the request when it returns. */
  #request(link: Link, encode: (request: number) => Buffer): Promise<object> {
    const request = nextRequest();
    link.send(encode(request));
    return new Promise((resolve) =>
      link.expect(request, (response) => {
        link.forget(request);
        resolve(response instanceof StarlingError ? response : (failureOf(response) ?? (response as Reply).body));
      }),
    );
  }

  /** A node that has just fallen silent collects requests without a reply. */
  #costOf(link: Link): number {
    const { unanswered, sent, confirmed } = this.#stateOf(link);
    return unanswered + (confirmed < sent ? UNANSWERED_MAX : 0) + (link.responsive ? 0 : 2 * UNANSWERED_MAX);
  }

  #stateOf(link: Link): LinkState {
    if (!this.#states.has(link)) this.#states.set(link, { sent: 0, confirmed: 0, unanswered: 0 });
    return this.#states.get(link)!;
  }
}
