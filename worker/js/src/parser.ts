// Links carry the default parser's encoding. A node also serves MessagePack clients, but no other parser.

import type { Server } from "socket.io";
import * as defaultParser from "socket.io-parser";
import { StarlingError } from "./errors.js";
import { serverInternals } from "./internals.js";

const PROBE = { type: 2, nsp: "/", data: [] };
const PROBE_IN_MESSAGEPACK = Buffer.from("83a47479706502a36e7370a12fa46461746190", "hex");

/** Replaces a MessagePack parser with the default one, and throws for any other custom parser. */
export function adoptParser(io: Server): void {
  const server = serverInternals(io);
  if (!server._opts.parser || server._parser.Encoder === defaultParser.Encoder) return;
  const [encoded] = server.encoder.encode({ ...PROBE }) as unknown[];
  if (!(encoded instanceof Uint8Array && PROBE_IN_MESSAGEPACK.equals(encoded))) {
    const message = "the application has a custom parser, and Starling supports only the default one and MessagePack";
    throw new StarlingError("unsupported", message);
  }
  server._parser = defaultParser;
  server.encoder = new defaultParser.Encoder();
}
