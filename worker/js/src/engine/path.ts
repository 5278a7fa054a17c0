// The path at which an engine takes requests.

import type { ServerOptions } from "socket.io";

/** How the URL of each request for an engine with these options begins. */
export function prefixOf({ path = "/socket.io", addTrailingSlash }: Partial<ServerOptions>): string {
  return path.replace(/\/$/, "") + (addTrailingSlash === false ? "" : "/");
}
