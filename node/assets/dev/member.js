// One client of the room: the unmodified Socket.IO client, and what an application adds so that nothing is lost.
//
// - It publishes one message at a time, under an id of its own. If the node dies before the answer, the same id is
//   published again elsewhere: whoever has it already delivers nothing twice.
// - It publishes with `echo`. Once its own message has come back, everything before it has come too, and its position
//   {epoch, offset} moves on.
// - When its node is gone it connects to another one (a load balancer does that for real clients) and joins `since` its
//   position: what was said meanwhile comes with the answer, then live goes on.
// - The bots' messages soon displace people's from the room's history. A person's client therefore publishes a copy of each
//   text to a second room, and reads that room first.

import { io } from "./socket.io.esm.min.js";
import { Tally } from "./tally.js";

const EVENT = "say";
const COPY_EVENT = "copy";
const COPIES = { last: 200 };  // earlier texts that a newcomer reads
const ANSWER_MS = 8_000;       // how long an answer may take
const CONNECT_MS = 3_000;      // how long a connection may take
const RETRY_MS = 150;          // before the next node is tried, more with each failure
const RETRY_MAX_MS = 2_000;
const QUEUE_MAX = 100;         // messages that may wait for a connection
const OPEN_MAX = 1_000;        // own messages whose answer or echo is still to come

/** Milliseconds on a clock that the page and its worker share. */
export const now = () => performance.timeOrigin + performance.now();

export class Member {
  tally = new Tally();
  joined = false;
  position = undefined;        // {epoch, offset} up to which everything was seen
  #socket;
  #queue = [];                 // messages to publish, the first may be under way
  #sending = false;
  #answers = new Map();        // id -> position, until the echo
  #echoes = new Set();         // ids that came back before their answer
  #copies = [];                // earlier texts, from the second room
  #said = 0;
  #failures = 0;
  #moving;                      // {from, leftAt, epoch} while it moves, until it can speak again
  #timers = new Set();

  /**
   * `nodes()` lists {name, url, process}; `node` is the name of the first one to use. `hears` has the functions
   * `state(text)`, `message(message, how)`, `note(text, warning)`, `joined({first, fresh})` with the number of messages that
   * history brought, for a person `earlier(message)` with a text that only the second room still has,
   * and `back({from, to, leftAt, backAt, fresh, epochKept})` once it speaks and is heard after a move.
   */
  constructor({ name, room, node, nodes, history, options = {}, hears }) {
    Object.assign(this, { name, room, node, nodes, history, options, hears });
    this.id = Array.from(crypto.getRandomValues(new Uint8Array(8)), (byte) => byte.toString(16).padStart(2, "0")).join("");
    this.#connect();
  }

  /** Says something; false if too much waits already. Without `text` it is a beat that shows as a cell only. */
  say(text) {
    if (this.#queue.length >= QUEUE_MAX) return false;
    this.#said += 1;
    this.#queue.push({ id: `${this.id}-${this.#said}`, from: this.id, n: this.#said, name: this.name, text });
    if (text) this.#queue.push({ copyOf: this.#queue.at(-1) });
    this.#flush();
    return true;
  }

  get waiting() {
    return this.#queue.filter((entry) => !entry.copyOf).length;
  }

  /** Leaves its node for this one, as if it had been gone. */
  moveTo(node) {
    this.#drop();
    this.#move(node);
  }

  leave() {
    this.#drop();
    this.#timers.forEach(clearTimeout);
  }

  #drop() {
    this.joined = this.#sending = false;
    this.#socket?.removeAllListeners();
    this.#socket?.disconnect();
    this.#socket = undefined;
  }

  #connect() {
    const target = this.nodes().find((node) => node.name === this.node);
    const socket = io(target.url, { forceNew: true, reconnection: false, timeout: CONNECT_MS, ...this.options });
    this.#socket = socket;
    this.hears.state("connecting");
    const mine = (work) => (argument) => { if (socket === this.#socket) work(argument); };
    socket.on("connect", mine(() => (this.hears.earlier ? this.#joinCopies() : this.#join())));
    socket.on("connect_error", mine(() => this.#moveOn()));
    socket.on("disconnect", mine(() => this.#moveOn()));
    socket.on(EVENT, mine((message) => this.#receive(message)));
    socket.on("room:gap", mine((gap) => {
      if (gap?.room !== this.room) return;
      this.hears.note("the room lost its thread: reading what is left", true);
      this.#join();
    }));
  }

  /** Our node is gone: the next one that serves, at once the first time and slower after that. */
  #moveOn() {
    this.#drop();
    const names = this.nodes().map((node) => node.name);
    const at = names.indexOf(this.node);
    const ring = [...names.slice(at + 1), ...names.slice(0, at + 1)];
    const serving = new Set(this.nodes().filter((node) => node.process === "serving").map((node) => node.name));
    const next = ring.find((name) => serving.has(name) && name !== this.node) ?? ring[0];
    const delay = Math.min(this.#failures * RETRY_MS, RETRY_MAX_MS);
    this.#failures += 1;
    if (delay === 0) this.#move(next);
    else this.#later(delay, () => this.#move(next));
  }

  #move(node) {
    if (this.position) this.#moving ??= { from: this.node, leftAt: now(), epoch: this.position.epoch, fresh: 0 };
    this.node = node;
    this.#connect();
  }

  #joinCopies() {
    this.#requestJoin({ room: `${this.room}-texts`, history: this.position ? undefined : COPIES }, ({ history = [] }) => {
      this.#copies = history.map((item) => item.args?.[0]).filter(isMessage);
      this.#join();
    }, () => this.#joinCopies());
  }

  #join() {
    const history = this.position ? { since: this.position.offset, epoch: this.position.epoch } : this.history;
    this.#requestJoin({ room: this.room, history }, (answer) => this.#welcome(answer), () => this.#join());
  }

  #requestJoin(request, joined, retry) {
    const socket = this.#socket;
    this.hears.state("joining");
    socket.timeout(ANSWER_MS).emit("room:join", request, (error, answer) => {
      if (socket !== this.#socket) return;
      if (!error && answer?.ok) return joined(answer);
      this.hears.state(`not joined: ${error ? "no answer" : answer?.code}`);
      this.#later(answer?.retry_ms ?? RETRY_MS, () => { if (socket === this.#socket && socket.connected) retry(); });
    });
  }

  /** We are in: take what we missed, then send what waited. */
  #welcome(answer) {
    const first = this.position === undefined;
    if (answer.recovered === false) this.hears.note("not everything that was missed is still there", true);
    const items = (answer.history ?? []).filter((item) => item.event === EVENT && isMessage(item.args?.[0]));
    const ids = new Set(items.map((item) => item.args[0].id));
    const earlier = this.#copies.splice(0).filter(({ id }) => !ids.has(id));
    for (const message of earlier) this.hears.earlier(message);
    let fresh = earlier.length;
    this.tally.asked();
    for (const item of items) {
      const [message] = item.args;
      const verdict = this.tally.replayed(message, answer.recovered !== false);
      if (message.from === this.id) this.#echoes.add(message.id);
      if (verdict.kind === "known") continue;
      fresh += 1;
      this.hears.message(message, { ...verdict, live: false });
    }
    this.tally.answered();
    this.position = { epoch: answer.epoch, offset: answer.offset };
    this.joined = true;
    this.#failures = 0;
    this.hears.state("live");
    this.hears.joined({ first, fresh });
    if (this.#moving) this.#moving.fresh += fresh;
    // Being back means that we are heard: say something at once.
    if (this.waiting === 0) this.say();
    else this.#flush();
  }

  #receive(message) {
    if (!isMessage(message)) return;
    const verdict = this.tally.live(message);
    if (message.from === this.id) this.#settle(message, undefined);
    if (verdict.kind !== "known") this.hears.message(message, { ...verdict, live: true, ms: now() - message.at });
  }

  /** Publishes the first message that waits, if none is under way. */
  #flush() {
    if (!this.joined || this.#sending || this.#queue.length === 0) return;
    const [socket, { copyOf }] = [this.#socket, this.#queue[0]];
    const message = copyOf ?? this.#queue[0];
    this.#sending = true;
    message.at ??= now();
    const target = copyOf ? { room: `${this.room}-texts`, event: COPY_EVENT } : { room: this.room, event: EVENT, echo: true };
    const request = { ...target, args: [message], id: message.id };
    socket.timeout(ANSWER_MS).emit("room:publish", request, (error, answer) => {
      if (socket !== this.#socket) return;
      this.#sending = false;
      if (!error && answer?.ok) {
        this.#queue.shift();
        if (!copyOf) {
          this.#settle(message, { epoch: answer.epoch, offset: answer.offset });
          this.#heard(answer.epoch);
        }
        this.#flush();
      } else {
        // Not known whether it arrived, or not yet possible: the same id makes trying again harmless.
        this.#later(answer?.retry_ms ?? RETRY_MS, () => this.#flush());
      }
    });
  }

  /** Something we said was accepted: if we were moving, that is over. */
  #heard(epoch) {
    if (!this.#moving) return;
    const { from, leftAt, fresh, epoch: before } = this.#moving;
    this.#moving = undefined;
    this.hears.back({ from, to: this.node, leftAt, backAt: now(), fresh, epochKept: epoch === before });
  }

  /** The answer to one of our messages, or its echo: with both, everything up to it has been seen. */
  #settle(message, answer) {
    const { id } = message;
    const position = answer ?? this.#answers.get(id);
    if (position && (answer ? this.#echoes.delete(id) : this.#answers.delete(id))) {
      const ahead = this.position?.epoch === position.epoch && this.position.offset > position.offset;
      if (ahead) return;
      this.position = position;
      this.tally.placed(message);
      return;
    }
    if (answer) this.#answers.set(id, answer);
    else this.#echoes.add(id);
    for (const open of [this.#answers, this.#echoes]) if (open.size > OPEN_MAX) open.delete(open.keys().next().value);
  }

  #later(ms, work) {
    const timer = setTimeout(() => { this.#timers.delete(timer); work(); }, ms);
    this.#timers.add(timer);
  }
}

function isMessage(value) {
  return value !== null && typeof value === "object" && Number.isSafeInteger(value.n) &&
    ["id", "from", "name"].every((key) => typeof value[key] === "string");
}
