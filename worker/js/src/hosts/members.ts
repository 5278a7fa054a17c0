// Checks that an object of another project has the private members which this package uses.

import { isMap } from "node:util/types";
import { StarlingError } from "../errors.js";

const KINDS = {
  function: (value: unknown) => typeof value === "function",
  string: (value: unknown) => typeof value === "string",
  number: (value: unknown) => typeof value === "number",
  boolean: (value: unknown) => typeof value === "boolean",
  object: (value: unknown) => Object(value) === value,
  null: (value: unknown) => value === null,
  Array: Array.isArray,
  Map: isMap,
};

type Kind = keyof typeof KINDS;

/** The kind of each member. The package works without an optional member, which therefore needs none. */
type Kinds<Internals> = { [Name in keyof Internals]: Kind };

/** The members that are absent or of another kind, as "OWNER.NAME". */
export function missingIn<Internals>(owner: string, target: unknown, kinds: Kinds<Internals>): string[] {
  const members = Object(target) as Record<string, unknown>;
  const missing = Object.entries<Kind>(kinds).filter(([name, kind]) => !KINDS[kind](members[name]));
  return missing.map(([name]) => `${owner}.${name}`);
}

/** Throws if any member of socket.io is missing. */
export function requireMembers(missing: string[]): void {
  if (missing.length === 0) return;
  const message = `a worker needs a Server of socket.io 4, from 4.6, and this object lacks ${missing.join(", ")}`;
  throw new StarlingError("unsupported", message);
}
