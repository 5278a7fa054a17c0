// Describes what the application's guards have made of a handshake. A session moves to another instance only if the
// guards of both have the same findings, so that a signed-in user does not become a guest there.
//
// Invariants: no code of the application runs here; what cannot be compared gets a digest that equals no other.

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
const VALUES_MAX = 10_000;
/** What Node.js puts on every request, and what belongs to the process. */
const IGNORED = new Set([...Reflect.ownKeys(new IncomingMessage(undefined as unknown as Socket)), ...OF_PROCESS]);

class Incomparable extends Error {}

/** `once` is set if one of the guards runs only once for a session on a stock server. */
export function findingsOf(request: EngineRequest, once: boolean): Findings & { session: boolean } {
  const digest = createHash("sha256");
  try {
    digest.update(JSON.stringify(new Outline().ofRequest(request)));
  } catch {
    digest.update(takeRandom(16));
  }
  const session = Boolean(knownSessionId(request)) && dataOf(request, "session") instanceof Object;
  return { digest: digest.digest("base64url"), guarded: true, once, session };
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

  ofRequest(request: EngineRequest): unknown {
    const added = Reflect.ownKeys(request).filter((key) => !IGNORED.has(key));
    const own = [request.url, request.headers, knownSessionId(request), dataOf(request.res, "locals")];
    return [own.map((value) => this.#of(value, 1)), this.#ofProperties(request, added, 0)];
  }

  #ofProperties(object: object, keys: (string | symbol)[], depth: number): unknown {
    // Tracing agents keep their spans under symbols.
    const outline = (key: string | symbol) =>
      this.#of(dataOf(object, key), typeof key === "symbol" ? PLAIN_DEPTH + 1 : depth + 1);
    return keys.map((key) => [String(key), outline(key)] as const).sort(([a], [b]) => Number(a > b) - Number(a < b));
  }

  #of(value: unknown, depth: number): unknown {
    if (++this.#values > VALUES_MAX) throw new Incomparable();
    if (typeof value === "function") return "function";
    if (typeof value !== "object" || value === null) return `${typeof value} ${String(value)}`;
    // A guard that leaves a promise has not finished.
    if (depth === 1 && (types.isPromise(value) || types.isProxy(value))) throw new Incomparable();
    if (types.isProxy(value) || types.isDate(value)) return "object";
    const prototype: unknown = Object.getPrototypeOf(value);
    const isPlain = prototype === null || prototype === Object.prototype || Array.isArray(value);
    if (depth > (isPlain ? PLAIN_DEPTH : CLASS_DEPTH)) return "object";
    if (types.isMap(value) || types.isSet(value)) return [...value].map((item) => this.#of(item, depth + 1));
    // The cookie of a session has the time at which it expires.
    const keys = Object.keys(value).filter((key) => key !== "cookie" || typeof dataOf(value, key) !== "object");
    return this.#ofProperties(value, keys, depth);
  }
}
