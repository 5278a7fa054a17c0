// Describes what the application's guards have made of a handshake. A session moves to another instance only if the
// guards of both have the same findings, so that a signed-in user does not become a guest there.
//
// Invariants: no code of the application runs here; what cannot be compared gets a digest that equals no other; the
// digests of the properties together cover all that the single digest does.

import { createHash } from "node:crypto";
import { IncomingMessage } from "node:http";
import type { Socket } from "node:net";
import { types } from "node:util";
import { OF_PROCESS } from "../hosts/middleware.js";
import { takeRandom } from "../random.js";
import type { Findings } from "../wire/outbound.js";
import type { EngineRequest } from "./request.js";

export const UNGUARDED: Findings = { digest: "", guarded: false, once: false };

/** The levels of the request's properties down to which objects of a class are read. They lead to pools and caches. */
const CLASS_DEPTH = 2;
const PLAIN_DEPTH = 8;
/** For each property of the request. */
const VALUES_MAX = 10_000;
/** What Node.js puts on every request, and what belongs to the process. */
const IGNORED = new Set([...Reflect.ownKeys(new IncomingMessage(undefined as unknown as Socket)), ...OF_PROCESS]);
/** With more, only the digest of all is sent, because the handshake must fit into one frame between nodes. */
const PROPERTIES_MAX = 100;
const NAME_LENGTH_MAX = 100;
/** 132 bits in base64. */
const PROPERTY_DIGEST_LENGTH = 22;

class Incomparable extends Error {}

/** A property's name and its outline. */
type Entry = readonly [string, unknown];

/** `once` is set if one of the guards runs only once for a session on a stock server. */
export function findingsOf(request: EngineRequest, once: boolean): Findings & { session: boolean } {
  const session = Boolean(knownSessionId(request)) && dataOf(request, "session") instanceof Object;
  const own = [request.url, request.headers, knownSessionId(request), dataOf(request.res, "locals")];
  const [url, headers, sessionId, locals] = own.map((value) => outlineOf(value, 1));
  const keys = Reflect.ownKeys(request).filter((key) => !IGNORED.has(key));
  const added = entriesOf(request, keys, 0, outlineOf);
  const properties = digestsOf([
    ["url", url],
    ["sessionID", sessionId],
    ...membersOf("headers", headers),
    ...membersOf("res.locals", locals),
    ...added,
  ]);
  return { digest: digestOf([[url, headers, sessionId, locals], added]), properties, guarded: true, once, session };
}

function digestOf(outline: unknown): string {
  return createHash("sha256").update(JSON.stringify(outline)).digest("base64url");
}

/** Properties whose names are shortened to the same one share a digest. */
function digestsOf(entries: Entry[]): Record<string, string> | undefined {
  if (entries.length > PROPERTIES_MAX) return undefined;
  const digests = new Map<string, string>();
  for (const entry of entries) {
    // A node refuses JSON with half of a surrogate pair, which the encoding replaces.
    const name = Buffer.from(entry[0].slice(0, NAME_LENGTH_MAX)).toString();
    digests.set(name, digestOf([digests.get(name), entry]).slice(0, PROPERTY_DIGEST_LENGTH));
  }
  return Object.fromEntries(digests);
}

/** Splits an object that many guards add to. A value of another kind stays whole. */
function membersOf(name: string, outline: unknown): Entry[] {
  if (!(outline instanceof Entries)) return [[name, outline]];
  return Array.from(outline, ([key, member]) => [`${name}.${key}`, member]);
}

/** The outline of an object's properties, sorted by name. */
class Entries extends Array<Entry> {}

function entriesOf(object: object, keys: (string | symbol)[], depth: number, outline: typeof outlineOf): Entries {
  // Tracing agents keep their spans under symbols.
  const depthOf = (key: string | symbol) => (typeof key === "symbol" ? PLAIN_DEPTH + 1 : depth + 1);
  const entries = Entries.from(keys, (key): Entry => [String(key), outline(dataOf(object, key), depthOf(key))]);
  return entries.sort(([a], [b]) => Number(a > b) - Number(a < b));
}

function outlineOf(value: unknown, depth: number): unknown {
  try {
    return new Outline().of(value, depth);
  } catch {
    return takeRandom(16).toString("base64url");
  }
}

/** The id of a session that the client has named. Each process draws its own for a visitor without a session. */
function knownSessionId(request: EngineRequest): string | false | undefined {
  const id = dataOf(request, "sessionID");
  return typeof id === "string" && request.headers.cookie?.includes(id) && id;
}

function dataOf(object: object | undefined, key: PropertyKey): unknown {
  return object && Object.getOwnPropertyDescriptor(object, key)?.value;
}

/** Turns values into JSON that has nothing which differs between two processes for the same user. */
class Outline {
  #values = 0;

  of(value: unknown, depth: number): unknown {
    if (++this.#values > VALUES_MAX) throw new Incomparable();
    if (typeof value === "function") return "function";
    if (typeof value !== "object" || value === null) return `${typeof value} ${String(value)}`;
    // A guard that leaves a promise has not finished.
    if (depth === 1 && (types.isPromise(value) || types.isProxy(value))) throw new Incomparable();
    if (types.isProxy(value) || types.isDate(value)) return "object";
    const prototype: unknown = Object.getPrototypeOf(value);
    const isPlain = prototype === null || prototype === Object.prototype || Array.isArray(value);
    if (depth > (isPlain ? PLAIN_DEPTH : CLASS_DEPTH)) return "object";
    if (types.isMap(value) || types.isSet(value)) return [...value].map((item) => this.of(item, depth + 1));
    // The cookie of a session has the time at which it expires.
    const keys = Object.keys(value).filter((key) => key !== "cookie" || typeof dataOf(value, key) !== "object");
    return entriesOf(value, keys, depth, (item, level) => this.of(item, level));
  }
}
