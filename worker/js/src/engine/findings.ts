// Computes digests of what the application's handshake checks ("guards": middleware and `allowRequest`) have added to a
// request. A session moves to another instance only if the digests are equal on both, so that a signed-in user does not
// become a guest there.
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

/**
 * The nesting depth up to which class instances on a request are included in the request's digest. The limit is low
 * because such objects refer to pools and caches.
 */
const CLASS_DEPTH = 2;
const PLAIN_DEPTH = 8;
/**
 * The most nested values that are hashed for one property of a handshake's request. A larger property gets a random
 * digest. Its session then stays on its instance, because a move requires equal digests on both instances.
 */
const VALUES_MAX = 10_000;
/**
 * The properties that are left out when instances compare what middleware has added to a handshake's request: those
 * that Node.js always sets, and those that differ by process.
 */
const IGNORED = new Set([...Reflect.ownKeys(new IncomingMessage(undefined as unknown as Socket)), ...OF_PROCESS]);
/**
 * The most request properties that get a digest each. With more, only the overall digest is sent, because the handshake
 * must fit into one frame between nodes.
 */
const PROPERTIES_MAX = 100;
const NAME_LENGTH_MAX = 100;
/** The length of one property's digest in base64 characters: 132 bits. */
const PROPERTY_DIGEST_LENGTH = 22;

class Incomparable extends Error {}

/** A property's name, and its value reduced to JSON that can be compared between processes. */
type Entry = readonly [string, unknown];

/**
 * Computes the digests by which nodes compare what the application's middleware has added to a handshake's request.
 * `once` is true if the server has an `allowRequest` hook, which a stock server calls only once for a session.
 */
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

/**
 * Computes a digest for each property, or none if there are too many. Names that are equal after truncation share one.
 */
function digestsOf(entries: Entry[]): Record<string, string> | undefined {
  if (entries.length > PROPERTIES_MAX) return undefined;
  const digests = new Map<string, string>();
  for (const entry of entries) {
    // Truncation can split a surrogate pair, and a node refuses such JSON. Encoding as UTF-8 replaces the lone half.
    const name = Buffer.from(entry[0].slice(0, NAME_LENGTH_MAX)).toString();
    digests.set(name, digestOf([digests.get(name), entry]).slice(0, PROPERTY_DIGEST_LENGTH));
  }
  return Object.fromEntries(digests);
}

/**
 * Splits a request property such as `headers` into one entry per member, so that each member gets its own digest. A
 * property that is not an object with named members yields a single entry.
 */
function membersOf(name: string, outline: unknown): Entry[] {
  if (!(outline instanceof Entries)) return [[name, outline]];
  return Array.from(outline, ([key, member]) => [`${name}.${key}`, member]);
}

/** An object's properties in comparable form, sorted by name. */
class Entries extends Array<Entry> {}

function entriesOf(object: object, keys: (string | symbol)[], depth: number, outline: typeof outlineOf): Entries {
  // Objects under symbol keys are not read, because tracing agents keep their spans there, which differ by request.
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

/**
 * The express-session id, if the client's cookie contains it. Any other id is newly generated, so it differs by
 * process.
 */
function knownSessionId(request: EngineRequest): string | false | undefined {
  const id = dataOf(request, "sessionID");
  return typeof id === "string" && request.headers.cookie?.includes(id) && id;
}

function dataOf(object: object | undefined, key: PropertyKey): unknown {
  return object && Object.getOwnPropertyDescriptor(object, key)?.value;
}

/** Reduces a value to JSON without the parts that differ between two processes for the same user, such as dates. */
class Outline {
  #values = 0;

  of(value: unknown, depth: number): unknown {
    if (++this.#values > VALUES_MAX) throw new Incomparable();
    if (typeof value === "function") return "function";
    if (typeof value !== "object" || value === null) return `${typeof value} ${String(value)}`;
    // A promise on the request means that a middleware has not finished, and reading a proxy would run application
    // code.
    if (depth === 1 && (types.isPromise(value) || types.isProxy(value))) throw new Incomparable();
    if (types.isProxy(value) || types.isDate(value)) return "object";
    const prototype: unknown = Object.getPrototypeOf(value);
    const isPlain = prototype === null || prototype === Object.prototype || Array.isArray(value);
    if (depth > (isPlain ? PLAIN_DEPTH : CLASS_DEPTH)) return "object";
    if (types.isMap(value) || types.isSet(value)) return [...value].map((item) => this.of(item, depth + 1));
    // Skip a session's `cookie` object, because its expiry time differs between two requests.
    const keys = Object.keys(value).filter((key) => key !== "cookie" || typeof dataOf(value, key) !== "object");
    return entriesOf(value, keys, depth, (item, level) => this.of(item, level));
  }
}
