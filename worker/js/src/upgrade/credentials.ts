// A digest of a client's credentials, for the sessions that the workers hold. The nodes compare those of their own.

import { createHash } from "node:crypto";
import type { EngineRequest } from "../engine/request.js";
import { QUERY } from "../hosts/socket_io.js";

const RECOVERY_FIELDS = ["pid", "offset"];
const TRANSPORT_FIELDS = ["EIO", "transport", "t", "sid", "b64", "j"];

export function digestCredentials(auth: object, { headers, [QUERY]: query }: EngineRequest): string {
  const parts = [
    without(auth, RECOVERY_FIELDS),
    without(query, TRANSPORT_FIELDS),
    headers.cookie,
    headers.authorization,
  ];
  // A custom parser may have revived a BigInt.
  const text = JSON.stringify(parts, (_key, value: unknown) => (typeof value === "bigint" ? String(value) : value));
  return createHash("sha256").update(text).digest("base64");
}

function without(fields: object, names: string[]): [string, unknown][] {
  return Object.entries(fields)
    .filter(([name]) => !names.includes(name))
    .sort(([one], [other]) => (one < other ? -1 : 1));
}
