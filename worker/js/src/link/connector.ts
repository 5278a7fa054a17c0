// Chooses the transport of each new link to a node: tunnelled ("carried") through this instance's own node if that node
// can open the tunnel, and otherwise a TCP socket.
//
// Invariant: a socket replaces a stalled carried link only if that link has no clients, because a new link disconnects
// the clients of the old one.

import { messageOf } from "../errors.js";
import { sleep } from "../timers.js";
import type { TlsOptions } from "../types.js";
import type { Member } from "../wire/inbound.js";
import { everyAddress, type Seeds } from "./address.js";
import { backoff, dial } from "./dial.js";
import type { Link } from "./link.js";
import { SocketTransport } from "./socket_transport.js";
import { TICK_MS } from "./ticks.js";
import { tlsFor } from "./tls.js";
import type { Transport } from "./transport.js";

/** The time between attempts at a carried link while a socket does not connect. */
const CARRY_AGAIN_MS = 500;
/** How long a new transport waits for the link that it replaces to close. If still unused then, it is destroyed. */
const SPARE_MS = 3000;

type Node = Member["node"];

export interface ConnectorOptions {
  seeds: Seeds;
  credentials: Record<string, string>;
  tls?: TlsOptions | undefined;
  bufferMax: number;
}

export interface Connected {
  transport: Transport;
  reached: Node;
}

export class Connector {
  readonly #options: ConnectorOptions;
  readonly #home: () => Link | undefined;
  readonly #stopped: AbortSignal;
  readonly #stalled = new Set<Link>();
  /** The transports, tunnelled through this instance's node, that wait to replace a TCP link, by destination node. */
  readonly #spares = new Map<Node, Connected>();

  constructor(options: ConnectorOptions, home: () => Link | undefined, stopped: AbortSignal) {
    this.#options = options;
    this.#home = home;
    this.#stopped = stopped;
  }

  /** `node` is undefined for an address that may lead to any node. */
  async connect(origin: string, node: Node | undefined, round: number): Promise<Connected> {
    if (node === undefined) return this.#dial(origin, round);
    const spare = this.#spares.get(node);
    this.#spares.delete(node);
    if (spare) return spare;
    let carried = await this.#carry(node);
    if (isTransport(carried)) return { transport: carried, reached: node };
    const direct = this.#dial(origin, round).catch((cause: unknown) => new Error(messageOf(cause), { cause }));
    for (;;) {
      const outcome = await Promise.race([direct, sleep(CARRY_AGAIN_MS, undefined, { ref: false })]);
      if (outcome instanceof Error) {
        if (carried) outcome.message += `; over QUIC: ${carried.message}`;
        throw carried ? outcome : outcome.cause;
      }
      // A node that has just started accepts sockets before it has joined the mesh.
      carried = await this.#carry(node);
      if (isTransport(carried)) {
        void direct.then((unused) => unused instanceof Error || unused.transport.destroy());
        return { transport: carried, reached: node };
      }
      if (outcome) return outcome;
    }
  }

  /** Ends a silent carried link as soon as its node responds over TCP. The next `connect` returns that socket. */
  async replaceIfStalled(link: Link, origin: string, node: Node): Promise<void> {
    const mayGiveWay = () => link.isCarried && link.isOpen && !link.hasHadClients;
    const isSilent = () => mayGiveWay() && !link.responsive && !this.#stopped.aborted;
    const isStalled = () => isSilent() && Boolean(this.#home()?.responsive);
    if (!isStalled() || this.#stalled.has(link)) return;
    this.#stalled.add(link);
    for (let round = 0; isSilent(); round++) {
      // The silence has been reported, and a machine that is down fails here too.
      const spare = await this.#dial(origin, round).catch(() => undefined);
      // A node that was only paused responds on both ways at about the same time.
      if (spare) await sleep(TICK_MS);
      if (spare && spare.reached === node && spare.transport.isOpen && isStalled()) {
        void this.#offer(spare);
        link.fail("link_lost", "it has stalled over QUIC, and a link over TCP replaces it");
      } else {
        spare?.transport.destroy();
        await backoff(round, this.#stopped);
      }
    }
    this.#stalled.delete(link);
  }

  /** Opens a tunnel to `node` through this instance's own node. Resolves to undefined if that is not possible now. */
  async dialCarried(node: Node): Promise<Transport | undefined> {
    const outcome = await this.#carry(node);
    return isTransport(outcome) ? outcome : undefined;
  }

  /** Ends a TCP link. The next `connect` to its node returns `carried`, a tunnel through this instance's own node. */
  replace(link: Link, carried: Connected): void {
    if (this.#stopped.aborted) return carried.transport.destroy();
    void this.#offer(carried);
    link.endForReplacement();
  }

  async #offer(spare: Connected): Promise<void> {
    this.#spares.set(spare.reached, spare);
    await sleep(SPARE_MS, undefined, { signal: this.#stopped }).catch(() => {});
    if (this.#spares.get(spare.reached) !== spare) return;
    this.#spares.delete(spare.reached);
    spare.transport.destroy();
  }

  #carry(node: Node): Promise<Transport | Error> | undefined {
    return this.#home()?.carrier?.dial(node, this.#options.bufferMax);
  }

  async #dial(origin: string, round: number): Promise<Connected> {
    const { seeds, tls, credentials, bufferMax } = this.#options;
    this.#stopped.throwIfAborted();
    const options = { ...tlsFor(origin, seeds, tls), ...everyAddress(round) };
    const { socket, node } = await dial(origin, credentials, this.#stopped, options);
    return { transport: new SocketTransport(socket, bufferMax), reached: node };
  }
}

function isTransport(outcome: Transport | Error | undefined): outcome is Transport {
  return outcome !== undefined && !(outcome instanceof Error);
}
