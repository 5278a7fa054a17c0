// Checks the arguments of `count` and `presence`, for workers and emitters alike.

import { StarlingError } from "../errors.js";
import { nameOf } from "../wire/room_names.js";
import type { CountOptions, PresenceOptions } from "./types.js";

const LIMIT = { default: 100, max: 1000 };

/** The sockets that a query covers and, with `limit`, the page of their users. */
export interface Selection {
  namespace: string;
  room: string | undefined;
  limit?: number;
  after?: string | undefined;
}

/** A node refuses a lone surrogate in JSON. In the name of a room that a socket joins it becomes U+FFFD, as here. */
const wellFormed = (text: string) => Buffer.from(text).toString();

const invalid = (message: string) => new StarlingError("invalid_argument", message);

export function selectSockets(room: unknown, options: CountOptions | undefined, defaultNamespace = "/"): Selection {
  const namespace = options?.namespace ?? defaultNamespace;
  if (typeof namespace !== "string") throw invalid("namespace must be a string");
  const isWhole = room === undefined || room === null;
  if (!isWhole && typeof room !== "string" && typeof room !== "number")
    throw invalid("a room must be a string or a number, or undefined for the whole namespace");
  return {
    namespace: wellFormed(namespace.startsWith("/") ? namespace : `/${namespace}`),
    room: isWhole ? undefined : wellFormed(nameOf(room)),
  };
}

export function selectPage(room: unknown, options: PresenceOptions | undefined, defaultNamespace = "/"): Selection {
  const [limit, after] = [options?.limit ?? LIMIT.default, options?.after ?? undefined];
  if (!Number.isInteger(limit) || limit < 1 || limit > LIMIT.max)
    throw invalid(`limit must be a whole number from 1 to ${LIMIT.max}`);
  if (after !== undefined && typeof after !== "string") throw invalid("after must be the next of an earlier page");
  return { ...selectSockets(room, options, defaultNamespace), limit, after: after ? wellFormed(after) : undefined };
}
