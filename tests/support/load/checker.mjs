// Defines when an event counts as lost, repeated, reordered or foreign. It has no clock and no I/O.
//
// A session is a user's connection, together with the later ones that have recovered it. It must receive each event
// that is sent to one of its rooms after it began, once, and those of one stream in order and without a gap. As on
// stock servers, there are two exceptions: a session that ends may miss the events that are still in flight, and any
// session may miss an event that its sender has abandoned.

/**
 * @typedef {object} Event
 * @property {number} id Later events have greater ids.
 * @property {string} kind The way in which it travels.
 * @property {string} room
 * @property {string} source The events of one kind, source and room are a stream.
 * @typedef {Event & { stream: string, sentAt: number, confirmedAt: number, isAbandoned: boolean }} Sent
 * @typedef {object} Finding
 * @property {"lost" | "repeated" | "reordered" | "foreign" | "unrecovered" | "failed"} fault
 * @property {string} kind That of the event.
 * @property {string} [user]
 * @property {number} at
 * @property {string} detail
 */

/** An event is in flight until this long after its sender has received a confirmation. */
export const IN_FLIGHT_MS = 1000;

/** @param {Event} event */
const describe = ({ id, source, room }) => `${id} from ${source} to ${room}`;

class Session {
  endedAt = Infinity;
  /** @type {Set<number>} */
  #received = new Set();
  /** @type {Map<string, { first: number, last: number }>} */
  #streams = new Map();
  #rooms;
  #beganAt;

  /** @param {string} user @param {string[]} rooms @param {number} beganAt */
  constructor(user, rooms, beganAt) {
    this.user = user;
    this.#rooms = rooms;
    this.#beganAt = beganAt;
  }

  /** @param {Sent} event @returns {Finding["fault"] | undefined} */
  receive({ id, room, stream }) {
    if (!this.#rooms.includes(room)) return "foreign";
    if (this.#received.has(id)) return "repeated";
    this.#received.add(id);
    const { first = id, last = id } = this.#streams.get(stream) ?? {};
    if (id < last) return "reordered";
    this.#streams.set(stream, { first, last: id });
  }

  /** @param {Sent} event */
  lacks({ id, room, stream, sentAt, confirmedAt, isAbandoned }) {
    if (!this.#rooms.includes(room) || this.#received.has(id)) return false;
    const { first = Infinity, last = -Infinity } = this.#streams.get(stream) ?? {};
    if (first < id && id < last) return true;
    if (isAbandoned || sentAt <= this.#beganAt) return false;
    return id < last || this.endedAt === Infinity || confirmedAt + IN_FLIGHT_MS < this.endedAt;
  }
}

export class Checker {
  deliveries = 0;
  /** @type {Map<number, Sent>} */
  #events = new Map();
  /** @type {Sent[]} */
  #unchecked = [];
  /** @type {Session[]} */
  #sessions = [];
  /** @type {Map<string, { session: Session, delays: Map<string, number> }>} */
  #users = new Map();
  /** @type {Finding[]} */
  #findings = [];
  #recovers;

  /** @param {{ recovers?: boolean }} [promises] With `recovers`, each reconnect must recover its session. */
  constructor({ recovers = false } = {}) {
    this.#recovers = recovers;
  }

  /** @param {Event} event @param {number} at */
  send(event, at) {
    const stream = `${event.kind} ${event.source} ${event.room}`;
    const sent = { ...event, stream, sentAt: at, confirmedAt: Infinity, isAbandoned: false };
    this.#events.set(event.id, sent);
    this.#unchecked.push(sent);
  }

  /** Records that the sender has received an ack or a response. @param {number} id @param {number} at */
  confirm(id, at) {
    this.#events.get(id).confirmedAt = at;
  }

  /** Records that the sender cannot know whether an event has reached the service. @param {number} id */
  abandon(id) {
    this.#events.get(id).isAbandoned = true;
  }

  /** @param {string} user @param {{ rooms: string[], recovered?: boolean }} connection @param {number} at */
  connect(user, { rooms, recovered = false }, at) {
    const known = this.#users.get(user);
    if (known && recovered) {
      known.session.endedAt = Infinity;
      return;
    }
    if (known && this.#recovers) this.#findings.push({ fault: "unrecovered", kind: "session", user, at, detail: "after a reconnect" });
    const session = new Session(user, rooms, at);
    this.#sessions.push(session);
    this.#users.set(user, { session, delays: known?.delays ?? new Map() });
  }

  /** @param {string} user @param {number} at */
  disconnect(user, at) {
    this.#users.get(user).session.endedAt = at;
  }

  /** @param {string} user @param {number} id @param {number} at */
  receive(user, id, at) {
    this.deliveries += 1;
    const event = this.#events.get(id);
    if (!event) {
      this.#findings.push({ fault: "foreign", kind: "event", user, at, detail: `${id}, which was never sent` });
      return;
    }
    const [{ session, delays }, { kind, sentAt }] = [this.#users.get(user), event];
    const fault = session.receive(event);
    if (fault) this.#findings.push({ fault, kind, user, at, detail: describe(event) });
    delays.set(kind, Math.max(delays.get(kind) ?? 0, at - sentAt));
  }

  /** The longest time that each kind of event has taken to a user. @param {string} user @returns {ReadonlyMap<string, number>} */
  delays(user) {
    return this.#users.get(user).delays;
  }

  /** The ids of all events that were sent to a room. @param {string} room */
  sentTo(room) {
    return [...this.#events.values()].filter((event) => event.room === room).map(({ id }) => id);
  }

  /** What would count as lost now, among the events that were sent until this time. @param {number} until @returns {Finding[]} */
  missing(until) {
    const events = this.#unchecked.filter(({ sentAt }) => sentAt <= until);
    return this.#sessions.flatMap((session) =>
      events
        .filter((event) => session.lacks(event))
        .map((event) => ({ fault: "lost", kind: event.kind, user: session.user, at: event.sentAt, detail: describe(event) })),
    );
  }

  /** Returns the findings since the last call. Events that were sent after `until` are left for the next. @param {number} until */
  takeFindings(until) {
    const findings = [...this.#findings.splice(0), ...this.missing(until)];
    this.#unchecked = this.#unchecked.filter(({ sentAt }) => sentAt > until);
    return findings;
  }
}
