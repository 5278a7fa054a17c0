// Finds the version of the application's socket.io, which exports none.

import { createRequire } from "node:module";
import { join } from "node:path";
import type { Server } from "socket.io";
import { ENTRY_POINT } from "../hosts/socket_io.js";

/** Such as "socket.io 4.8.1". The version of a bundled copy is unknown. */
export function describeServer(io: Server): string {
  const modules = createRequire(process.execPath).cache;
  for (const filename of Object.keys(modules).filter((name) => ENTRY_POINT.test(name))) {
    const exported = modules[filename]?.exports as { Server?: typeof Server } | undefined;
    const manifest = modules[join(filename, "../../package.json")]?.exports as { version: string } | undefined;
    if (manifest && exported?.Server && io instanceof exported.Server) return `socket.io ${manifest.version}`;
  }
  return "socket.io";
}
