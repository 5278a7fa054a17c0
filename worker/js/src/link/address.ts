// The admin addresses of the nodes: the configured one, and those that nodes list.

import { StarlingError } from "../errors.js";
import type { StarlingOptions } from "../types.js";
import type { Member } from "../wire/inbound.js";
import { checkTls } from "./tls.js";

/** The configured address. Throws if it is invalid. */
export function seedOf(options: Pick<StarlingOptions, "url" | "tls">): URL {
  const url = URL.canParse(options?.url) ? new URL(options.url) : undefined;
  if (url?.protocol !== "http:" && url?.protocol !== "https:") {
    throw new StarlingError("invalid_argument", "url must be a node's admin address, such as http://127.0.0.1:3001");
  }
  checkTls(url, options.tls);
  return url;
}

export function originOf(member: Member, { protocol }: URL): string {
  return member.url?.startsWith(protocol) ? member.url : `${protocol}//${member.admin}`;
}
