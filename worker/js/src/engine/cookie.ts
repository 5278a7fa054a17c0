// The cookie of Engine.IO's option `cookie`.

import type { ServerOptions } from "socket.io";

const DEFAULTS = { name: "io", path: "/", httpOnly: true, sameSite: "lax" };

const capitalized = (word: string) => word.charAt(0).toUpperCase() + word.slice(1).toLowerCase();

/** The value of `Set-Cookie` for the connection with this id. */
export function cookieFor(id: string, option: NonNullable<ServerOptions["cookie"]>): string {
  const given = typeof option === "object" ? option : undefined;
  const { name, maxAge, domain, path, expires, httpOnly, secure, sameSite, ...rare } = { ...DEFAULTS, ...given };
  const { partitioned, priority } = rare as { partitioned?: boolean; priority?: string };
  const attributes = [
    `${name}=${(rare.encode ?? encodeURIComponent)(id)}`,
    maxAge !== undefined && `Max-Age=${Math.floor(maxAge)}`,
    domain && `Domain=${domain}`,
    path && `Path=${path}`,
    expires && `Expires=${expires.toUTCString()}`,
    httpOnly && "HttpOnly",
    secure && "Secure",
    partitioned && "Partitioned",
    priority && `Priority=${capitalized(priority)}`,
    sameSite && `SameSite=${sameSite === true ? "Strict" : capitalized(sameSite)}`,
  ];
  return attributes.filter(Boolean).join("; ");
}
