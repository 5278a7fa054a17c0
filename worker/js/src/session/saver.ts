// Sends each socket's state to its node when it has changed. Changes of `socket.data` cannot be observed, so every
// socket is compared with its last state about once a second.

import type { Socket } from "socket.io";
import { admittedConnection, connectionOf } from "../engine/connection.js";
import { messageOf, type Report, StarlingError } from "../errors.js";
import { privateIdOf } from "../hosts/socket_io.js";
import type { Identities, Identity } from "../presence/identities.js";
import { clearInterval, performance, setInterval, soon } from "../timers.js";
import { frames } from "../wire/outbound.js";
import type { HeldSessions } from "./held.js";
import type { Properties } from "./properties.js";
import { decodeState, encodeState, isSameData, type State } from "./state.js";

/** A round over all sockets takes this many steps, so that none blocks the event loop for long. */
const STEPS = 9;
const STEP_MS = 100;
const ROUND_MS = STEPS * STEP_MS;
const RECENT_HANDLERS = { handler: ROUND_MS };

interface Saved {
  readonly socket: Socket;
  readonly state: string;
  /** The `data` in that state, or `STALE` if the socket has to be encoded again. */
  data: unknown;
}
const STALE = Symbol("stale");

export class Saver {
  readonly #held: HeldSessions;
  readonly #identities: Identities;
  readonly #properties: Properties | undefined;
  readonly #report: Report;
  readonly #saved = new Map<Socket, Saved>();
  readonly #awaitingHandlers = new Set<Socket>();
  readonly #reported = new Set<string>();
  #round = this.#saved.values();
  #timer: NodeJS.Timeout | undefined;

  constructor(held: HeldSessions, identities: Identities, properties: Properties | undefined, report: Report) {
    this.#held = held;
    this.#identities = identities;
    this.#properties = properties;
    this.#report = report;
  }

  /** Saves a socket now, and from now on until `forget`. */
  save(socket: Socket): void {
    const connection = admittedConnection(socket);
    if (!connection) return;
    const state = this.encode(socket);
    const last = this.#saved.get(socket);
    this.#saved.set(socket, { socket, state, data: state.startsWith("J") ? decodeState(state).data : STALE });
    if (state === last?.state) return;
    this.#timer ??= setInterval(() => this.#step(), STEP_MS).unref();
    connection.link.send(frames.save(connection.conn, socket.nsp.name, Buffer.from(state)));
    this.#held.noteSaved(socket, state);
  }

  /** Saves every changed socket now, instead of at the next periodic check. */
  saveAll(): void {
    for (const saved of this.#saved.values()) this.#saveIfChanged(saved);
  }

  /** Saves a socket at once, if it is one of those that are saved. */
  saveChange(socket: Socket): void {
    if (this.#saved.has(socket)) this.save(socket);
  }

  /**
   * Saves a socket that has joined or left a room, once its running handlers have ended. They often record the room in
   * `socket.data`, and after a crash the socket would otherwise have the room without that record.
   */
  saveAfterHandlers(socket: Socket): void {
    if (!this.#saved.has(socket) || this.#awaitingHandlers.has(socket)) return;
    this.#awaitingHandlers.add(socket);
    // Start a little later, because the calling handler is tracked as running only once it has returned its promise.
    soon(async () => {
      await connectionOf(socket).work.idle(RECENT_HANDLERS, ROUND_MS, performance.now());
      this.#awaitingHandlers.delete(socket);
      this.saveChange(socket);
    });
  }

  /** Saves a changed socket at once, and again after its running handlers, which may update `data` after an `await`. */
  saveAfterEmit(socket: Socket): void {
    const saved = this.#saved.get(socket);
    if (!saved) return;
    this.#saveIfChanged(saved);
    if (connectionOf(socket).work.has(RECENT_HANDLERS)) this.saveAfterHandlers(socket);
  }

  /**
   * Saves the first change of a socket's properties before an ack or an event goes to its client. After a crash, the
   * client would otherwise stay connected to a socket that lacks its confirmed sign-in.
   */
  saveBeforeReply(socket: Socket): void {
    if (this.#properties?.hasFirstAssignment(socket)) this.saveChange(socket);
  }

  /** Notes a change of the state outside `socket.data`. */
  touch(socket: Socket): void {
    const saved = this.#saved.get(socket);
    if (saved) saved.data = STALE;
  }

  forget(socket: Socket): void {
    this.#saved.delete(socket);
    if (this.#saved.size > 0) return;
    clearInterval(this.#timer);
    this.#timer = undefined;
  }

  /** Sends the state for a move to the worker of a routing key. */
  saveForKey(socket: Socket, assigned: State["assigned"]): void {
    const connection = admittedConnection(socket);
    const state = { ...this.#stateOf(socket), properties: undefined, changed: undefined, assigned };
    // The session may be recovered from this state, if the client is lost during the move.
    const withData = state.claim === undefined ? "" : this.#encode(state);
    const encoded = withData || this.#encode({ ...state, data: undefined });
    this.forget(socket);
    connection?.link.send(frames.save(connection.conn, socket.nsp.name, Buffer.from(encoded)));
  }

  /** Returns an empty state if the socket's data cannot be saved. */
  encode(socket: Socket, rooms?: Iterable<unknown>, identity?: Identity): string {
    return this.#encode(this.#stateOf(socket, rooms, identity));
  }

  #stateOf(socket: Socket, rooms: Iterable<unknown> = socket.rooms, identity = this.#identities.of(socket)): State {
    const numbers = [...rooms].filter((room) => typeof room === "number");
    const claim = this.#held.claimOf(socket);
    return {
      data: socket.data as unknown,
      issued: socket.handshake.issued,
      pid: claim === undefined ? privateIdOf(socket) : "",
      claim,
      id: connectionOf(socket).entry(socket.nsp.name)?.id === socket.id ? undefined : socket.id,
      numbers: numbers.length > 0 ? numbers : undefined,
      ...this.#properties?.describe(socket),
      identity,
    };
  }

  #encode(state: State): string {
    try {
      return encodeState(state, this.#flattened);
    } catch (error) {
      this.#warnOnce(`socket.data cannot be saved, so its client will reconnect as a new one: ${messageOf(error)}`);
      return "";
    }
  }

  readonly #flattened = (name: string): void => {
    this.#warnOnce(
      `socket.data holds a ${name}. Only plain data is saved: rebuild the rest when socket.recovered is set`,
    );
  };

  #warnOnce(message: string): void {
    if (this.#reported.has(message)) return;
    this.#reported.add(message);
    this.#report(new StarlingError("data_not_saved", message));
  }

  #step(): void {
    for (let left = Math.ceil(this.#saved.size / STEPS); left > 0; left--) {
      const saved = this.#round.next().value ?? (this.#round = this.#saved.values()).next().value;
      if (!saved) return;
      this.#saveIfChanged(saved);
    }
  }

  #saveIfChanged({ socket, data }: Saved): void {
    if (!isSameData(socket.data, data) || this.#properties?.hasAssignment(socket)) this.save(socket);
  }
}
