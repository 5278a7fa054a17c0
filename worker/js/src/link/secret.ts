// `STARLING_CLUSTER` and `STARLING_SECRET`, read as the node reads them.

import { createHmac } from "node:crypto";
import { readFileSync } from "node:fs";
import { isIPv6 } from "node:net";
import { messageOf, StarlingError } from "../errors.js";
import { WORKER_PORT_SCHEME } from "./worker_port.js";

const MESH_PORT = 17946;
const SECRET_CHARS_MIN = 32;

/** The URLs of the worker ports that `STARLING_CLUSTER` names. Each is the port after that of the mesh. */
export function clusterUrls(): string[] {
  const hosts = itemsOf(process.env.STARLING_CLUSTER).flatMap((item) => item.split(/\s+/));
  return hosts.map((item) => {
    const parts = /^([\w.-]+|\[[\da-f:.]+\])(?::(\d+))?$/i.exec(isIPv6(item) ? `[${item}]` : item);
    const port = Number(parts?.[2] ?? MESH_PORT);
    if (!parts || port < 1 || port > 65534)
      throw invalid("STARLING_CLUSTER needs HOST or HOST:PORT, or a list of them");
    return `${WORKER_PORT_SCHEME}//${parts[1]}:${port + 1}`;
  });
}

/** The worker key of the first secret, which every instance accepts at each step of a rotation. */
export function derivedKey(): string | undefined {
  const { STARLING_SECRET: value, STARLING_SECRET_FILE: file } = process.env;
  if (value && file) throw invalid("set only one of STARLING_SECRET and STARLING_SECRET_FILE");
  if (!value && !file) return undefined;
  const [secret = ""] = itemsOf(file ? read(file) : value);
  if (secret.length < SECRET_CHARS_MIN || /[^!-~]/.test(secret)) {
    const source = file ? `STARLING_SECRET_FILE, saved as UTF-8,` : "STARLING_SECRET";
    throw invalid(`${source} needs at least ${SECRET_CHARS_MIN} ASCII characters, without spaces or line breaks`);
  }
  return createHmac("sha256", secret).update("starling worker key").digest("base64url");
}

function read(file: string): string {
  try {
    return readFileSync(file, "utf8");
  } catch (error) {
    throw invalid(`cannot read STARLING_SECRET_FILE: ${messageOf(error)}`);
  }
}

/** Splits at commas, and drops surrounding space and the quotes that `docker --env-file` passes on. */
function itemsOf(text = ""): string[] {
  const items = text.split(",");
  return items.map((item) => item.replace(/^[\s"']+|[\s"']+$/g, "")).filter(Boolean);
}

function invalid(message: string): StarlingError {
  return new StarlingError("invalid_argument", message);
}
