// The rooms and payloads of generated programs.
//
// A program is JSON. `{ $: KIND, is }` stands for a value that JSON lacks, which the application creates.

import * as fc from "fast-check";

/**
 * The unusual rooms of one program. A program has few rooms, so that its operations meet in them.
 * @typedef {object} Family
 * @property {unknown[]} [shared] Any operation may name these.
 * @property {unknown[]} [empty] Operations may address these, but no socket joins them.
 * @property {unknown[]} [local] Sockets join these, and events address them. Bulk operations and jobs do not name them.
 */

export const USERS = 4;
export const INSTANCES = 3;
/**
 * How many programs run at the same time: `LANES` normally, and `OUTAGE_LANES` during one outage. Each has two
 * namespaces of its own.
 */
export const LANES = 10;
export const OUTAGE_LANES = 50;
/** On the mesh, this room has a history. */
export const STORED = "stored";

/** The namespace that a program's "/" or "/other" stands for. @param {number} lane @param {string} name */
export const namespaceIn = (lane, name) => `${name}${lane || ""}`;
/** @param {string} $ @param {unknown} [is] */
export const special = ($, is) => ({ $, is });
/** @param {number} count */
export const below = (count) => fc.nat(count - 1);
/** The socket id of a user. */
export const userId = below(USERS).map((user) => special("user", user));

const [UNDEFINED, OBJECT] = [special("undefined"), special("object", "plain")];

/** @type {Family[]} */
const TEXTS = [
  { shared: ["b"] },
  { shared: ["A", "a ", "a#", "*"] },
  { shared: ["\u00e9", "e\u0301", "🐦"] },
  { shared: ["\0", "\u0002", "\u0002\0", "a\nb"] },
  { shared: ["__proto__", "constructor", "starling:user:1"] },
  { shared: [special("long", 300), special("long", 301), "twenty-letters-long_"] },
];

/** @type {Record<string, Family[]>} */
export const FAMILIES = {
  node: [
    ...TEXTS,
    { shared: ["", 0, 7, -1.5] },
    { shared: [7, "7"] },
    { shared: [7, "7", -1.5, "-1.5", "07"] },
    { shared: ["undefined", "null", "\0null"], empty: [UNDEFINED, null] },
    { shared: ["undefined"], local: [UNDEFINED] },
    { shared: [null, "\0null"] },
    { shared: ["[object Object]"], empty: [OBJECT, special("object", "promise")] },
    { local: [OBJECT, special("object", "twin"), special("object", "instance")] },
  ],
  python: [
    ...TEXTS,
    { shared: [7, "7", -1.5] },
    { shared: [1, true, special("float", 1), special("enum", 1), "1"] },
    { shared: [7, "python:7", "python:help"] },
    { shared: ["None", "python:None", true, "True"] },
    { shared: ["\ud800", "\\ud800", "\ufffd"] },
  ],
};

/** The sentences of docs/reference/applications.md because of which the generator leaves something out. */
export const DOCUMENTED = [
  "a process can learn late that another process has changed a socket's rooms or disconnected it",
  "An object with a text of its own, such as an ObjectId, is the same room as that text",
  "Bulk operations on such a room apply to this process's members",
  "A volatile event is dropped only for a client that is behind or between two polls",
  "A socket that leaves the room of its own id stays in it for other workers",
  "`None` in a list of rooms, and a job's empty `to`, address nobody",
  "The data `(None,)` arrives as one `null`",
];

const leaf = fc.oneof(
  fc.constantFrom(null, true, 0, -1.5, 2 ** 53 - 1, 1e-7, "", '"\\\n\0', "\u001e", "\u2028é🐦", '42["event"]'),
  fc.string({ maxLength: 5 }),
  fc.constantFrom(special("bytes", ""), special("bytes", "00ff1e"), special("long", 20_000)),
);
const key = fc.constantFrom("a", "", "1", "num", "é");
const nested = fc.dictionary(key, fc.oneof(leaf, fc.array(leaf, { maxLength: 1 })), { maxKeys: 2 });

export const payload = fc.array(fc.oneof(leaf, nested), { maxLength: 3 });
export const eventName = fc.constantFrom("event", "message", "", "é 🐦", "room:joined", "error");
