// The admin addresses of the nodes, which are configured or listed by a node, and the key for them.

import { StarlingError } from "../errors.js";
import type { StarlingOptions } from "../types.js";
import type { Member } from "../wire/inbound.js";
import { checkTls } from "./tls.js";

/** The configured address. Throws if it, or an option for reaching it, is invalid. */
export function seedOf(options: Pick<StarlingOptions, "url" | "tls" | "key">): URL {
  const text = options.url ?? process.env.STARLING_URL ?? "";
  const url = URL.canParse(text) ? new URL(text) : undefined;
  if (url?.protocol !== "http:" && url?.protocol !== "https:") {
    const message = "url or STARLING_URL must be a node's admin address, such as http://127.0.0.1:3001";
    throw new StarlingError("invalid_argument", message);
  }
  checkTls(url, options.tls);
  credentialsOf(options.key);
  return url;
}

/** The headers for a key, which may be the content of its file. Throws if it is invalid, without showing it. */
export function credentialsOf(key: StarlingOptions["key"] = process.env.STARLING_KEY): Record<string, string> {
  const text = String(key || "").trim();
  if (/[^ -~]/.test(text)) throw new StarlingError("invalid_argument", "key must be one line of printable ASCII");
  return text ? { authorization: `Bearer ${text}` } : {};
}

export function originOf(member: Member, { protocol }: URL): string {
  return member.url?.startsWith(protocol) ? member.url : `${protocol}//${member.admin}`;
}
