// The admin addresses of the nodes, which are configured or listed by a node, and the key for them.

import dns from "node:dns";
import type { LookupFunction } from "node:net";
import { StarlingError } from "../errors.js";
import type { StarlingOptions } from "../types.js";
import type { Member } from "../wire/inbound.js";
import { clusterUrls, derivedKey } from "./secret.js";
import { checkTls } from "./tls.js";
import { isWorkerPort, WORKER_PORT_SCHEME } from "./worker_port.js";

/** The configured addresses, which all have the same scheme. */
export type Seeds = readonly [URL, ...URL[]];

/** Throws if an address, or an option for reaching it, is invalid. */
export function seedsOf(options: Pick<StarlingOptions, "url" | "tls" | "key">): Seeds {
  // Under `starling check`, the worker links only to the check's node, whatever its options and variables are.
  if (process.env.STARLING_RUN_CHECK_URL) return [parse(process.env.STARLING_RUN_CHECK_URL)];
  const configured = options.url ?? (process.env.STARLING_URL || clusterUrls());
  const texts = [configured].flat().flatMap((item) => String(item).split(","));
  const [first = parse(""), ...others] = texts.filter((text) => text.trim()).map(parse);
  if (others.some(({ protocol }) => protocol !== first.protocol))
    throw new StarlingError("invalid_argument", "the addresses in url must be all http or all https");
  checkTls(first, options.tls);
  credentialsOf(options.key, [first]);
  return [first, ...others];
}

function parse(text: string): URL {
  const url = URL.canParse(text) ? new URL(text) : undefined;
  if (url?.protocol === "http:" || url?.protocol === "https:") return url;
  if (url?.protocol === WORKER_PORT_SCHEME && url.port) return url;
  const message =
    "url or STARLING_URL must be a node's admin address, such as http://127.0.0.1:3001; " +
    "for the instances of `starling start`, set STARLING_CLUSTER and STARLING_SECRET instead";
  throw new StarlingError("invalid_argument", message);
}

/** The headers for a key, which may be the content of its file. Throws if it is invalid, without showing it. */
export function credentialsOf(key: StarlingOptions["key"], seeds?: Seeds): Record<string, string> {
  const needsSecret = seeds !== undefined && isWorkerPort(seeds[0].href);
  key = process.env.STARLING_RUN_CHECK_KEY ?? key;
  if (key === undefined) key = (needsSecret && derivedKey()) || process.env.STARLING_KEY;
  const text = String(key || "").trim();
  if (needsSecret && !text)
    throw new StarlingError("invalid_argument", "STARLING_CLUSTER needs STARLING_SECRET or STARLING_SECRET_FILE");
  if (/[^ -~]/.test(text)) throw new StarlingError("invalid_argument", "key must be one line of printable ASCII");
  return text ? { authorization: `Bearer ${text}` } : {};
}

/** `URL.origin` is "null" for the scheme of a worker port. */
export const originOfUrl = ({ protocol, host }: URL): string => `${protocol}//${host}`;

export function originOf(member: Member, [{ protocol }]: Seeds): string {
  if (member.worker_port) return `${WORKER_PORT_SCHEME}//${member.worker_port}`;
  return member.url?.startsWith(protocol) ? member.url : `${protocol}//${member.admin}`;
}

/**
 * The options with which a connection tries every address of a name. Node.js moves on from an address that does not
 * connect, but not from a node that is frozen or starting, so each round of attempts begins with another address.
 */
export function everyAddress(round: number): { autoSelectFamily: true; lookup: LookupFunction } {
  const lookup: LookupFunction = (name, options, done) =>
    dns.lookup(name, { ...options, all: true }, (error, found) => {
      if (error) return done(error, []);
      // A name server may rotate the addresses too.
      if (round > 0) found.sort((one, other) => one.address.localeCompare(other.address));
      const rotated = [...found.splice(round % found.length), ...found];
      if (options.all) done(null, rotated);
      else done(null, rotated[0]!.address, rotated[0]!.family);
    });
  return { autoSelectFamily: true, lookup };
}
