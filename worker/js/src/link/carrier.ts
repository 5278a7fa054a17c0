// Carries the links to other nodes inside the home link, which leads to the process's own node.
//
// Invariants: envelopes enter the home link in the order of the calls, so frames for one node and for all keep their
// order. A carried link has no socket or timer: the home node reports its silence and its end.

import type { ErrorCode } from "../errors.js";
import type { Envelope } from "../wire/inbound.js";
import { frames, VOLATILE, WITH_HOME } from "../wire/outbound.js";
import { refusalOfRevision } from "./revision.js";
import { tickCount } from "./ticks.js";
import { SUSPECT_TICKS, type Transport, type TransportListener } from "./transport.js";

/** The causes in ENDED. Any other means that the node is unreachable. */
const CAUSE = { closed: 0, overflow: 2 };
const HOME_ENDED = "the link to this instance's node has ended";

interface Home {
  readonly transport: Transport;
  send(frame: Buffer, volatile?: boolean): void;
}

export class Carrier {
  readonly #home: Home;
  readonly #dials = new Map<number, (outcome: Transport | Error) => void>();
  readonly #transports = new Map<number, CarriedTransport>();
  #lastId = 0;

  constructor(home: Home) {
    this.#home = home;
  }

  /** Resolves to the reason if the home node cannot carry a link to that node now. */
  dial(node: number, bufferMax: number): Promise<Transport | Error> {
    return new Promise((resolve) => {
      if (!this.#home.transport.isOpen) return resolve(new Error(HOME_ENDED));
      this.#dials.set(++this.#lastId, resolve);
      this.#home.send(frames.dial(this.#lastId, node, Math.min(bufferMax, Number.MAX_SAFE_INTEGER)));
    });
  }

  /** Sends whole frames on every carried link that has had its HELLO. */
  sendToAll(run: Buffer, volatile: boolean, withHome: boolean): void {
    this.#home.send(frames.toAll((volatile ? VOLATILE : 0) | (withHome ? WITH_HOME : 0), run), volatile);
  }

  /** Ignores an envelope for a link that this worker has already ended. */
  receive(envelope: Envelope): void {
    const id = envelope.carried;
    const settle = this.#dials.get(id);
    if (!settle) return this.#transports.get(id)?.receive(envelope);
    this.#dials.delete(id);
    if (envelope.kind !== "dialled") return settle(new Error("message" in envelope ? envelope.message : "no DIALLED"));
    const transport = new CarriedTransport(id, this.#home, () => this.#transports.delete(id));
    this.#transports.set(id, transport);
    const refusal = refusalOfRevision(envelope.revision);
    if (refusal) transport.destroy();
    settle(refusal ?? transport);
  }

  homeResponsivenessChanged(): void {
    for (const transport of this.#transports.values()) transport.homeResponsivenessChanged();
  }

  homeEnded(): void {
    for (const settle of this.#dials.values()) settle(new Error(HOME_ENDED));
    this.#dials.clear();
    for (const transport of this.#transports.values()) transport.interrupt("link_lost", HOME_ENDED);
  }
}

class CarriedTransport implements Transport {
  readonly isCarried = true;
  readonly #id: number;
  readonly #home: Home;
  readonly #forget: () => void;
  #listener: TransportListener | undefined;
  /** The tick of the node's last sign of life, while it is silent or unreachable. */
  #silentSince: number | undefined;
  #endedAt = Infinity;
  #isWritable = true;

  constructor(id: number, home: Home, forget: () => void) {
    this.#id = id;
    this.#home = home;
    this.#forget = forget;
  }

  get isOpen(): boolean {
    return this.#endedAt === Infinity;
  }

  get responsive(): boolean {
    return this.#silentSince === undefined && this.#home.transport.responsive;
  }

  get lastSign(): number {
    return Math.min(this.#silentSince ?? this.#endedAt, this.#home.transport.lastSign);
  }

  get bufferedBytes(): number {
    return this.#home.transport.bufferedBytes;
  }

  start(listener: TransportListener): void {
    this.#listener = listener;
  }

  send(run: Buffer, volatile: boolean): void {
    if (this.#isWritable) this.#home.send(frames.toOne(this.#id, volatile ? VOLATILE : 0, run), volatile);
  }

  flush(): void {
    this.#home.transport.flush();
  }

  endIteration(): void {
    this.#home.transport.endIteration();
  }

  setPaused(reader: object, isPaused: boolean): void {
    this.#home.transport.setPaused(reader, isPaused);
  }

  keepProcessAlive(isOn: boolean): void {
    this.#home.transport.keepProcessAlive(isOn);
  }

  end(): void {
    if (this.#isWritable) this.#home.send(frames.hangUp(this.#id, false));
    this.#isWritable = false;
  }

  destroy(): void {
    if (this.isOpen) this.#home.send(frames.hangUp(this.#id, true));
    this.#finish();
  }

  receive(envelope: Envelope): void {
    switch (envelope.kind) {
      case "from_one":
        return this.#listener?.read(envelope.run);
      case "dropped":
        return this.#listener?.dropped(envelope.count);
      case "silence":
        this.#silentSince = envelope.silent ? tickCount() - SUSPECT_TICKS : undefined;
        return this.#listener?.responsivenessChanged();
      case "ended":
        if (envelope.cause === CAUSE.closed) return this.#finish();
        return this.interrupt(envelope.cause === CAUSE.overflow ? "overflow" : "link_lost", envelope.message);
    }
  }

  homeResponsivenessChanged(): void {
    if (this.#silentSince === undefined) this.#listener?.responsivenessChanged();
  }

  /** Ends the transport of a node that may still be running. */
  interrupt(code: ErrorCode, reason: string): void {
    this.#silentSince ??= this.lastSign;
    this.#listener?.failed(code, reason);
    this.#finish();
  }

  #finish(): void {
    if (!this.isOpen) return;
    this.#endedAt = tickCount();
    this.#isWritable = false;
    this.#forget();
    this.#listener?.ended();
  }
}
