// The admin addresses of the nodes, which are configured or listed by a node, and the key for them.

import dns from "node:dns";
import type { LookupFunction } from "node:net";
import { StarlingError } from "../errors.js";
import type { StarlingOptions } from "../types.js";
import type { Member } from "../wire/inbound.js";
import { checkTls } from "./tls.js";

/** The configured addresses, which all have the same scheme. */
export type Seeds = readonly [URL, ...URL[]];

/** Throws if an address, or an option for reaching it, is invalid. */
export function seedsOf(options: Pick<StarlingOptions, "url" | "tls" | "key">): Seeds {
  const texts = [options.url ?? process.env.STARLING_URL ?? ""].flat().flatMap((item) => String(item).split(","));
  const [first = parse(""), ...others] = texts.filter((text) => text.trim()).map(parse);
  if (others.some(({ protocol }) => protocol !== first.protocol))
    throw new StarlingError("invalid_argument", "the addresses in url must be all http or all https");
  checkTls(first, options.tls);
  credentialsOf(options.key);
  return [first, ...others];
}

function parse(text: string): URL {
  const url = URL.canParse(text) ? new URL(text) : undefined;
  if (url?.protocol === "http:" || url?.protocol === "https:") return url;
  const message = "url or STARLING_URL must be a node's admin address, such as http://127.0.0.1:3001";
  throw new StarlingError("invalid_argument", message);
}

/** The headers for a key, which may be the content of its file. Throws if it is invalid, without showing it. */
export function credentialsOf(key: StarlingOptions["key"] = process.env.STARLING_KEY): Record<string, string> {
  const text = String(key || "").trim();
  if (/[^ -~]/.test(text)) throw new StarlingError("invalid_argument", "key must be one line of printable ASCII");
  return text ? { authorization: `Bearer ${text}` } : {};
}

export function originOf(member: Member, [{ protocol }]: Seeds): string {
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
