// Tells the properties that an application has put on a socket from those of socket.io.

import type { Socket } from "socket.io";
import { LATE_PROPERTIES } from "../hosts/socket_io.js";

/** NestJS adds `getPattern` for each message. */
const LATE_MEMBERS = [...LATE_PROPERTIES, "getPattern"];

export class OwnProperties {
  /** The names of the properties that socket.io itself puts on a socket. */
  #members: Set<string> | undefined;

  /** Called before the application has seen the socket. */
  created(socket: Socket): void {
    this.#members ??= new Set([...LATE_MEMBERS, ...Object.keys(socket)]);
  }

  /** A method that the application has wrapped holds no state of its own. */
  of(socket: Socket): Map<string, unknown> {
    const isAdded = (name: string) => !this.#members?.has(name) && !(name in (Object.getPrototypeOf(socket) as object));
    const names = Object.keys(socket).filter(isAdded);
    return new Map(names.map((name) => [name, Object.getOwnPropertyDescriptor(socket, name)?.value]));
  }
}
