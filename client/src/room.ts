// A room of a Starling server, for the stock Socket.IO client: joined again after every loss of the connection, from where it
// was, so that its listeners get each message once and in the room's order; what is published is said until it is heard.
//
// - In front of every live message stands the server's notice of its room and position (`positions` of `room:join`), which
//   nobody else can say. What comes twice, live and from history, is known by it.
// - Own messages come back in their place among the others: the room is the one truth about what was said when.
// - A message is published under an id, which the server remembers for two minutes: said again, it is still heard once.

import type { Socket } from "socket.io-client";

/** A place in a room. Keep the last one, and give it as `since` to go on from there. */
export interface Position {
  epoch: string;
  offset: number;
}

/** Somebody who shows itself in the room. */
export interface Member {
  id: string;
  user?: string;
  info?: unknown;
}

export interface Message {
  event: string;
  args: any[];
  /** It was said now; else it comes from the room's past. */
  live: boolean;
  /** Volatile messages have none. */
  position?: Position;
  /** From the past: the user who said it, and when, in Unix milliseconds. */
  from?: string;
  time_ms?: number;
}

export interface Options {
  /** So many of the newest messages come first. */
  last?: number;
  /** Everything after this position comes first. */
  since?: Position;
  /** Show yourself to the others who do, and see them in `members`. */
  presence?: boolean;
}

/** `refused`: see `error`; it is not tried again. */
export type State = "joining" | "joined" | "refused" | "left";

/** What the server refused: `code` is one of its error codes. */
export class RoomError extends Error {
  constructor(readonly code: string, message: string) {
    super(message);
    this.name = "RoomError";
  }
}

interface Refusal {
  ok: false;
  code: string;
  message: string;
  retry_ms?: number;
}
type Answer<T> = ({ ok: true } & T) | Refusal;
type Item = Position & { event: string; args: any[]; time_ms: number; from?: string };
type Joined = Position & { history?: Item[]; recovered?: boolean; members?: Member[] };
type Listener = (...args: any[]) => void;

/** Refusals that pass. */
const PASSING = new Set(["overloaded", "timeout", "rate_limited", "no_quorum", "storage_full", "draining", "backend_error"]);
const NOTICES = new Set(["room:gap", "room:position", "room:joined", "room:left", "room:removed"]);
const LOST: Refusal = { ok: false, code: "timeout", message: "no answer: it may have been heard or not", retry_ms: 0 };
const ANSWER_MS = 10_000;
const RETRY_MS = 250; //          before the first repeat; twice as long before each further one
const RETRY_MAX_MS = 5_000;
const INSIST_MS = 100_000; //     the server knows an id for two minutes

export class Room {
  readonly name: string;
  state: State = "joining";
  /** Up to here every message was given to the listeners. */
  position?: Position;
  /** With `presence`: who is here, by the id of the socket. */
  members: ReadonlyMap<string, Member> = new Map();
  /** How often messages were lost for good: the room does not hold everything that was missed any more. */
  gaps = 0;
  /** Why the room was refused. */
  error?: RoomError;

  readonly #socket: Socket;
  readonly #options: Options;
  readonly #listeners = new Map<string, Set<Listener>>();
  readonly #all = new Set<(message: Message) => void>();
  readonly #changes = new Set<() => void>();
  /** For each epoch the offset up to which everything was given. */
  readonly #given = new Map<string, number>();
  readonly #handlers: Record<string, Listener> = {
    connect: () => this.#join(),
    disconnect: () => {
      this.#next = undefined;
      this.#is("joining");
    },
    "room:gap": (gap: Position & { room: string }) => gap.room === this.name && this.#join(),
    "room:removed": ({ room, code }) => room === this.name && this.#refuse(new RoomError(code, "not in this room any more")),
    "room:joined": ({ room, member }) => room === this.name && this.#show([...this.members.values(), member]),
    "room:left": ({ room, member }) =>
      room === this.name && this.#show([...this.members.values()].filter(({ id }) => id !== member.id)),
  };
  /** The arguments of the notice in front of the next event, if that is from this room. */
  #next?: any[];
  #attempt = 0;
  #published: Promise<unknown> = Promise.resolve();

  /** Joins now, or when the socket connects. */
  constructor(socket: Socket, name: string | number, options: Options = {}) {
    this.name = String(name);
    this.#socket = socket;
    this.#options = options;
    if (options.since) this.#advance(options.since);
    for (const [event, handler] of Object.entries(this.#handlers)) socket.on(event, handler);
    socket.onAny(this.#hear);
    if (socket.connected) this.#join();
  }

  /** Calls `listener` with the arguments of each such event, past and live. Returns a function that ends it. */
  on(event: string | number, listener: Listener): () => void {
    const listeners = this.#listeners.get(String(event)) ?? new Set();
    this.#listeners.set(String(event), listeners);
    return add(listeners, listener);
  }

  /** Calls `listener` with every message and what is known about it. Returns a function that ends it. */
  onMessage(listener: (message: Message) => void): () => void {
    return add(this.#all, listener);
  }

  /** Calls `listener` when `state`, `members` or `gaps` changed. Returns a function that ends it. */
  onChange(listener: () => void): () => void {
    return add(this.#changes, listener);
  }

  /**
   * Says something to everybody in the room, oneself included, in the order of the calls. It is said again after a lost
   * connection, and heard once. Resolves when the room has it.
   *
   * Rejects with a `RoomError`: it was refused; with code `timeout` nobody knows whether it was heard.
   */
  publish(event: string | number, ...args: unknown[]): Promise<Position> {
    const request = { room: this.name, event, args, echo: true, id: randomId() };
    const published = this.#published.then(() => this.#insist(request));
    this.#published = published.catch(() => {});
    return published;
  }

  /** Leaves the room for good. */
  leave(): void {
    // A join that is on its way, or a session that comes back, would make it a member all the same.
    if (this.state === "joined" || this.state === "joining") this.#socket.emit("room:leave", { room: this.name });
    this.#end("left");
  }

  #join(tries = 0): void {
    const attempt = ++this.#attempt;
    const { last = 0, presence = false } = this.#options;
    this.#is("joining");
    const since = this.position && { since: this.position.offset, epoch: this.position.epoch };
    const history = since ?? (last > 0 ? { last } : undefined);
    const request = { room: this.name, history, presence, positions: true };
    // Not awaited: the first live message may stand right behind the answer, and would be heard before it.
    this.#socket.timeout(ANSWER_MS).emit("room:join", request, (lost: unknown, answer: Answer<Joined>) => {
      if (attempt !== this.#attempt) return;
      if (!lost && answer.ok) return this.#enter(answer);
      const refusal = lost || answer.ok ? LOST : answer;
      if (!PASSING.has(refusal.code)) return this.#refuse(new RoomError(refusal.code, refusal.message));
      const again = () => attempt === this.#attempt && this.#socket.connected && this.#join(tries + 1);
      setTimeout(again, pause(refusal, tries));
    });
  }

  #enter({ epoch, offset, history = [], recovered, members = [] }: Joined): void {
    if (recovered === false) this.gaps += 1;
    for (const { event, args, time_ms, from, ...position } of history) {
      this.#give({ event: String(event), args, live: false, position, time_ms, from });
    }
    this.#advance({ epoch, offset });
    this.state = "joined";
    this.#show(members);
  }

  /** Live events of all rooms come here; right in front of those of this one stands the notice of their position. */
  readonly #hear = (name: string | number, ...args: any[]): void => {
    const event = String(name);
    const notice = this.#next;
    this.#next = event === "room:position" && args[0].room === this.name ? args : undefined;
    if (!notice || NOTICES.has(event)) return;
    // Where sessions can come back, a string for the client itself stands behind the arguments of both.
    const [{ epoch, offset }, ...own] = notice;
    const position = epoch && { epoch, offset };
    this.#give({ event, args: args.slice(0, args.length - own.length), live: true, position });
  };

  #give(message: Message): void {
    if (message.position && !this.#advance(message.position)) return;
    for (const listener of this.#all) listener(message);
    for (const listener of this.#listeners.get(message.event) ?? []) listener(...message.args);
  }

  /** Whether this position is a new one. */
  #advance({ epoch, offset }: Position): boolean {
    if (offset <= (this.#given.get(epoch) ?? -1)) return false;
    this.#given.set(epoch, offset);
    this.position = { epoch, offset };
    return true;
  }

  /** Publishes until there is an answer that lasts. */
  async #insist(request: object): Promise<Position> {
    let asked: number | undefined;
    for (let tries = 0; ; tries += 1) {
      await this.#joined();
      asked ??= Date.now();
      const answer: Answer<Position> = await this.#socket
        .timeout(ANSWER_MS)
        .emitWithAck("room:publish", request)
        .catch(() => LOST);
      if (answer.ok) return { epoch: answer.epoch, offset: answer.offset };
      if (!PASSING.has(answer.code) || Date.now() - asked > INSIST_MS) throw new RoomError(answer.code, answer.message);
      await new Promise((resolve) => setTimeout(resolve, pause(answer, tries)));
    }
  }

  #joined(): Promise<void> {
    return new Promise((resolve, reject) => {
      const look = () => {
        if (this.state === "joining") return;
        stop();
        if (this.state === "joined") resolve();
        else reject(this.error ?? new RoomError("not_member", "the room was left"));
      };
      const stop = this.onChange(look);
      look();
    });
  }

  #refuse(error: RoomError): void {
    this.error = error;
    this.#end("refused");
  }

  #end(state: State): void {
    this.#attempt += 1;
    for (const [event, handler] of Object.entries(this.#handlers)) this.#socket.off(event, handler);
    this.#socket.offAny(this.#hear);
    this.#is(state);
  }

  #show(members: Member[]): void {
    this.members = new Map(members.map((member) => [member.id, member]));
    this.#changed();
  }

  #is(state: State): void {
    this.state = state;
    this.#changed();
  }

  #changed(): void {
    for (const change of [...this.#changes]) change();
  }
}

function add<T>(set: Set<T>, listener: T): () => void {
  set.add(listener);
  return () => void set.delete(listener);
}

/** Milliseconds before the next try. */
function pause({ retry_ms }: Refusal, tries: number): number {
  return retry_ms ?? Math.min(RETRY_MS * 2 ** tries, RETRY_MAX_MS);
}

function randomId(): string {
  return Array.from(crypto.getRandomValues(new Uint8Array(12)), (byte) => byte.toString(16).padStart(2, "0")).join("");
}
