// Generates programs: users who connect to three instances, and the steps that follow.
//
// Invariant: any list of steps is a valid program, so that fast-check can remove steps freely.

import * as fc from "fast-check";
import { below, eventName, FAMILIES, INSTANCES, payload, STORED, userId, USERS } from "./values.mjs";

/**
 * @typedef {{ op: string } & Record<string, any>} Operation A call that server.mjs or server.py makes.
 * @typedef {{ step: string } & Record<string, any>} Step What session.mjs does before it lets the instances settle.
 * @typedef {{ users: Record<string, any>[], steps: Step[] }} Program
 * @typedef {"replace" | "chain" | "cross"} Special A step that concerns a whole instance, so that its program runs alone.
 * @typedef {import("./values.mjs").Family} Family
 * @typedef {Record<"invitation" | "removal" | "message" | "joinable" | "inHandler" | "alone" | "inJob" | "inChain" | "atBoot" | "atListening" | "crossing", fc.Arbitrary<any>>} Vocabulary
 */

/** @param {fc.Arbitrary<any>} item @param {number} minLength @param {number} maxLength */
const list = (item, minLength, maxLength) => fc.array(item, { minLength, maxLength });
/** @param {string} name @param {object} [fields] */
const op = (name, fields) => fc.record({ op: fc.constant(name), ...fields });
/** @param {string} name @param {object} fields */
const step = (name, fields) => fc.record({ step: fc.constant(name), ...fields });
/** @param {...[number, fc.Arbitrary<any>]} choices */
const weighted = (...choices) => fc.oneof(...choices.map(([weight, arbitrary]) => ({ weight, arbitrary })));
/** @param {unknown} usual @param {unknown} rare */
const mostly = (usual, rare) => fc.nat(5).map((n) => (n < 5 ? usual : rare));
/** @param {unknown[]} unusual */
const roomOf = (unusual) => fc.constantFrom("a", STORED, ...unusual);
/** @param {unknown[]} unusual */
const roomOrUser = (unusual) => weighted([5, roomOf(unusual)], [1, userId]);
/** @param {fc.Arbitrary<any>} room */
const recipients = (room) => weighted([3, list(room, 1, 1)], [2, list(room, 0, 3)]);
/**
 * Generates a `turn` step: one Socket.IO call that the application makes while one instance is cut off or paused. The
 * two healthy instances make the calls alternately, and `shift: 1` swaps them for this call.
 * @param {fc.Arbitrary<any>} operation
 */
const turnOf = (operation, mayBeJob = false) => step("turn", { by: mayBeJob ? mostly("act", "job") : fc.constant("act"), shift: mostly(0, 1), operation });
/**
 * Generates one Socket.IO call (a `turn` step) by the process that serves the client `user`.
 * @param {fc.Arbitrary<any>} operation
 */
const ownTurnOf = (operation, user = below(USERS)) => step("turn", { by: fc.constant("act"), user, operation });

/** @param {Family} family @returns {Vocabulary} */
function nodeVocabulary({ shared = [], empty = [], local = [] }) {
  const event = { event: eventName, args: payload };
  const targetOf = (/** @type {unknown[]} */ rooms) => ({ to: recipients(roomOrUser(rooms)), except: list(roomOrUser(rooms), 0, 1) });
  const [target, bulkTarget] = [targetOf([...shared, ...empty, ...local]), targetOf([...shared, ...empty])];
  const scope = { fromSocket: mostly(false, true), local: mostly(false, true) };
  const rooms = list(roomOf(shared), 1, 2);
  const bulk = (/** @type {object} */ fields) =>
    weighted(
      [3, op("socketsJoin", { ...fields, rooms })],
      [3, op("socketsLeave", { ...fields, rooms })],
      [1, op("disconnectSockets", { ...fields, close: fc.boolean() })],
    );
  const emit = op("emit", { ...target, ...event });
  const query = fc.oneof(op("fetchSockets", target), op("emitWithAck", { ...target, ...event }), op("serverSideEmit"));
  const detached = weighted([3, emit], [1, bulk(bulkTarget)]);
  return {
    invitation: weighted([2, turnOf(op("socketsJoin", { to: list(userId, 1, 2), rooms }), true)], [1, ownTurnOf(op("join", { rooms, awaited: fc.boolean() }))]),
    removal: weighted(
      [6, turnOf(op("socketsLeave", { to: recipients(roomOrUser(shared)), rooms }), true)],
      [1, turnOf(op("disconnectSockets", { to: list(roomOrUser(shared), 1, 1), close: fc.boolean() }), true)],
      [2, ownTurnOf(op("leave", { room: roomOf(shared) }))],
      [1, ownTurnOf(fc.oneof(op("disconnect"), op("needless", { room: roomOf(shared) })))],
    ),
    message: turnOf(op("emit", { to: recipients(roomOrUser(shared)) }), true),
    joinable: roomOf([...shared, ...local]),
    inHandler: weighted(
      [10, op("emit", { ...target, ...scope, ...event, compress: fc.boolean() })],
      [4, op("join", { rooms: list(roomOrUser([...shared, ...local]), 1, 2), awaited: fc.boolean() })],
      [3, op("leave", { room: roomOrUser([...shared, ...empty, ...local]), awaited: fc.boolean() })],
      [2, op("reply", { ...event, withAck: fc.boolean() })],
      [5, bulk({ ...bulkTarget, ...scope })],
      [5, query],
      [1, op("disconnect", { close: fc.boolean() })],
    ),
    // A stock server drops a volatile event that directly follows another one.
    alone: op("emit", { ...target, event: fc.constant("volatile"), args: fc.constant([]), volatile: fc.constant(true) }),
    inJob: detached,
    inChain: detached,
    atBoot: detached,
    atListening: weighted([2, detached], [1, query]),
    crossing: fc.tuple(userId, rooms, fc.boolean()).chain(([user, changed, anew]) =>
      fc.record({
        user: fc.constant(user.is),
        needless: fc.constant(changed.map((room) => ({ op: "needless", room, anew }))),
        operations: list(fc.record({ op: fc.constantFrom("socketsJoin", "socketsLeave"), to: fc.constantFrom([user], changed, []), rooms: fc.constant(changed) }), 1, 2),
      }),
    ),
  };
}

/** @param {Family} family @returns {Vocabulary} */
function pythonVocabulary({ shared = [] }) {
  const event = { event: eventName, args: payload.filter((args) => args.length !== 1 || args[0] !== null) };
  const room = roomOf(shared);
  const sid = weighted([5, userId], [1, room.filter((name) => typeof name === "string")]);
  const target = { to: recipients(roomOrUser(shared)), skip: list(sid, 0, 2) };
  const detached = weighted(
    [10, op("emit", { ...target, ...event })],
    [4, op("enter_room", { sid, room })],
    [3, op("leave_room", { sid, room })],
    [2, op("close_room", { room })],
    [1, op("disconnect", { sid })],
  );
  return {
    invitation: turnOf(op("enter_room", { sid: userId, room })),
    removal: weighted(
      [5, turnOf(op("leave_room", { sid: userId, room }))],
      [3, turnOf(op("close_room", { room }))],
      [1, turnOf(op("disconnect", { sid: userId }))],
      [1, userId.chain((user) => ownTurnOf(op("needless", { sid: fc.constant(user), room }), fc.constant(user.is)))],
    ),
    message: turnOf(op("emit", { to: recipients(roomOrUser(shared)) }), true),
    joinable: room,
    inHandler: weighted([9, detached], [1, op("emit", { ...target, ...event, ignore_queue: fc.constant(true) })]),
    // An earlier operation could disconnect the user, and the call would wait for its timeout. The client's ack repeats
    // the arguments, and the Redis manager cannot pass on one with bytes.
    alone: op("call", { sid: userId, ...event }).filter((call) => !JSON.stringify(call).includes('"bytes"')),
    inJob: op("emit", { ...target, ...event }),
    inChain: detached,
    atBoot: detached,
    atListening: detached,
    crossing: fc.tuple(userId, room).chain(([user, changed]) =>
      fc.record({
        user: fc.constant(user.is),
        needless: fc.constant([{ op: "needless", sid: user, room: changed }]),
        operations: list(fc.constantFrom({ op: "enter_room", sid: user, room: changed }, { op: "leave_room", sid: user, room: changed }, { op: "close_room", room: changed }), 1, 2),
      }),
    ),
  };
}

/**
 * Redirects emits away from the room with a history, except in the last call. A later operation of another process may
 * overtake a stored event, which would make the result differ from that of stock servers.
 * @param {{ operations: Operation[] }[]} turns
 */
function storingLast(turns) {
  const unstored = (/** @type {Operation} */ call) => (call.op === "emit" ? { ...call, to: call.to.map((room) => (room === STORED ? "a" : room)) } : call);
  return turns.map((turn, n) => (n < turns.length - 1 ? { ...turn, operations: turn.operations.map(unstored) } : turn));
}

/**
 * Two racing changes of a user's rooms, and then events that show in which rooms the node has that user.
 * @param {Record<string, any>} crossing @returns {Step[]}
 */
function crossingSteps(crossing) {
  const operations = crossing.needless.map(({ room }, n) => ({ op: "emit", to: [room], event: "event", args: [n] }));
  return [{ step: "cross", ...crossing }, { step: "act", user: crossing.user, operations }];
}

/** @param {Vocabulary} vocabulary @param {Special | undefined} special @param {fc.Arbitrary<string>} transport @returns {fc.Arbitrary<Program>} */
function programOf({ joinable, inHandler, alone, inJob, inChain, atBoot, atListening, crossing }, special, transport) {
  const [user, instance] = [below(USERS), below(INSTANCES)];
  const arrival = { instance, namespace: mostly("/", "/other"), transport, rooms: list(joinable, 0, 3) };
  const ordinary = weighted(
    [12, step("act", { user, operations: list(inHandler, 1, 4) })],
    [1, step("act", { user, operations: list(alone, 1, 1) })],
    [2, step("job", { instance, operations: list(inJob, 1, 3) })],
    [1, step("connect", { user, ...arrival })],
    [1, step("close", { user })],
  );
  const replacement = step("replace", {
    instance,
    atBoot: list(atBoot, 0, 2),
    atListening: list(atListening, 0, 3),
    stream: fc.shuffledSubarray(["a", STORED]),
  });
  const turn = weighted([5, fc.record({ by: fc.constant("act"), operations: list(inChain, 1, 2) })], [1, fc.record({ by: fc.constant("job"), operations: list(inJob, 1, 2) })]);
  const chain = step("chain", { instance, fault: mostly("pause", "loss"), turns: list(turn, 3, 8).map(storingLast) });
  const around = (/** @type {fc.Arbitrary<Step | Step[]>} */ middle, /** @type {number} */ after) =>
    fc.tuple(list(ordinary, 0, 2), middle, list(ordinary, 0, after)).map((parts) => parts.flat());
  const cross = around(list(crossing.map(crossingSteps), 1, 3).map((pairs) => pairs.flat()), 1);
  const steps = special ? { replace: around(replacement, 5), chain: around(chain, 1), cross }[special] : list(ordinary, 1, 10);
  return fc.record({ steps, users: list(fc.record(arrival), USERS, USERS) });
}

/**
 * Generates programs for outages: a few joins, and then leaves or disconnects with events between them. All joins come
 * first, because a join may overtake an earlier event.
 * @param {string} language @returns {fc.Arbitrary<Program>}
 */
export function outagePrograms(language) {
  const programOfFamily = (/** @type {Family} */ family) => {
    const { invitation, removal, message } = (language === "node" ? nodeVocabulary : pythonVocabulary)(family);
    const users = list(fc.record({ instance: below(INSTANCES), rooms: list(roomOf(family.shared ?? []), 1, 4) }), USERS, USERS);
    const steps = fc.tuple(list(invitation, 0, 2), list(fc.tuple(removal, list(message, 1, 3)), 1, 3));
    return fc.record({ users, steps: steps.map((parts) => parts.flat(3)) });
  };
  return fc.oneof(...FAMILIES[language].map(programOfFamily));
}

/** @param {string} language @param {Special} [special] @returns {fc.Arbitrary<Program>} */
export function programs(language, special) {
  const vocabularies = FAMILIES[language].map(language === "node" ? nodeVocabulary : pythonVocabulary);
  const over = (/** @type {fc.Arbitrary<string>} */ transport) => fc.oneof(...vocabularies.map((each) => programOf(each, special, transport)));
  if (language === "node") return over(mostly("websocket", "polling"));
  // A stock python-engineio encodes a binary broadcast once, and so breaks the recipients that have another transport.
  return weighted([7, over(fc.constant("websocket"))], [1, over(fc.constant("polling"))]);
}
